// The buttons that change the cluster. Each appears only for a caller who may use it, and asks for a confirmation.

/** @import { Caller } from "../sign-in.js" */
/** @import { Job, Member, Model } from "./types" */
import { call } from "../api.js";
import { button, byId, html, openDialog } from "../dom.js";
import { ENDED, stateOf } from "./jobs.js";
import { refresh } from "./sources.js";

const RESULT_SHOWN_MS = 6000;

/** @param {string} text */
export function announce(text) {
  const result = html("p", {}, text);
  byId("result").replaceChildren(result);
  setTimeout(() => result.remove(), RESULT_SHOWN_MS);
}

/** @type {(title: string, consequence: string, order: object) => void} */
function confirmOrder(title, consequence, order) {
  // Confirming again after a lost answer repeats the same id and mark, so the order is applied only once.
  const client = Number(crypto.getRandomValues(new BigUint64Array(1))[0] >> 11n);
  /** @type {{after: number | null} | undefined} */
  let mark;
  openDialog(`${title}?`, [html("p", {}, consequence)], title, async () => {
    mark ??= (await call("v1/orders")).answer;
    const { answer } = await call(mark?.after ? `v1/orders?after=${mark.after}` : "v1/orders", { client, order });
    announce(`${title}: ${answer.said}`);
    refresh();
  });
}

/** @type {(verb: string, subject: string, consequence: string, order: object) => HTMLElement} */
function orderButton(verb, subject, consequence, order) {
  const title = `${verb} ${subject}`;
  return button(verb, () => confirmOrder(title, consequence, order), { "aria-label": title });
}

/** @type {(caller: Caller, member: Member) => HTMLElement | null} */
export function drainButton({ scope }, { node, name, draining, slots }) {
  if (scope !== "admin") return null;
  if (draining) return orderButton("Undrain", name, "The node gets jobs again.", { "undrain-node": node });
  const consequence = "The node finishes its jobs and gets no new ones.";
  return slots ? orderButton("Drain", name, consequence, { "drain-node": { node, within: null } }) : null;
}

/** @type {(caller: Caller, job: Job) => boolean} */
const mayChange = ({ scope, tenant }, { terms }) =>
  scope === "admin" || (scope === "submit" && terms.tenant === tenant);

/** @type {(caller: Caller, job: Job) => HTMLElement | null} */
export function cancelButton(caller, job) {
  if (!mayChange(caller, job) || ["cancelling", ...ENDED].includes(stateOf(job))) return null;
  return orderButton("Cancel", job.id, "The job ends, and its work is discarded.", { "cancel-job": job.id });
}

/** @type {(caller: Caller, job: Job) => HTMLElement | null} */
export function retryButton(caller, job) {
  if (!mayChange(caller, job) || stateOf(job) !== "dead") return null;
  return orderButton("Retry", job.id, "The job is queued again, with all its attempts.", { "retry-job": job.id });
}

/** @type {(caller: Caller, candidate: Model, champion: string | null) => HTMLElement | null} */
export function promoteButton({ scope }, { configuration, entry }, champion) {
  if (scope !== "admin" || entry.state !== "candidate" || !(entry.evidence.wins + entry.evidence.losses)) return null;
  const consequence =
    `The model becomes the champion of ${configuration} if its matches so far pass the promotion rule. ` +
    "If they fail it, the model is rejected for good.";
  const order = { "judge-model": { configuration, model: entry.record.hash, expected: champion } };
  return orderButton("Promote", `#${entry.number}`, consequence, order);
}
