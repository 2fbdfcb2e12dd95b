// The buttons that change the cluster. Each appears only for a caller who may use it, and asks for a confirmation.

/** @import { Caller } from "../sign-in.js" */
/** @import { AnyJob, Member, Model, Task } from "./types" */
import { ApiError, call } from "../api.js";
import { button, byId, capitalize, html, openDialog } from "../dom.js";
import { failureText, insist } from "../freshness.js";
import { refresh } from "./sources.js";
import { ENDED, stateWord, summaryOf } from "./summary.js";

const RESULT_SHOWN_MS = 6000;
const UNKNOWN = "Outcome unknown: the order may still take effect.";

/**
 * Tells how something has ended. What the visitor must not miss stays until it is dismissed.
 * @param {string} text
 */
export function announce(text, isLasting = false) {
  const result = html("p", {}, text, isLasting && button("Dismiss", () => result.remove()));
  for (const passing of byId("result").querySelectorAll("p:not(:has(button))")) passing.remove();
  byId("result").append(result);
  if (!isLasting) setTimeout(() => result.remove(), RESULT_SHOWN_MS);
  return result;
}

/**
 * Prepares an order, and returns a function that sends it and gives the cluster's words. That is safe to repeat.
 * @typedef {() => Promise<() => Promise<string>>} Order
 */

/** @type {(order: object) => Order} */
const clusterOrder = (order) => async () => {
  // Each try has the same id and mark, so the order is applied only once.
  const client = Number(crypto.getRandomValues(new BigUint64Array(1))[0] >> 11n);
  const { after } = (await call("v1/orders")).answer;
  return async () => (await call(after ? `v1/orders?after=${after}` : "v1/orders", { client, order })).answer.said;
};

/** @type {(title: string, consequence: string, order: Order) => void} */
function confirmOrder(title, consequence, order) {
  /** @type {Awaited<ReturnType<Order>> | undefined} */
  let send;
  let [isUnderWay, isLost] = [false, false];
  const mayBeDone = () => isUnderWay || isLost;
  const give = async (/** @type {AbortSignal} */ closed) => {
    send ??= await order();
    closed.throwIfAborted();
    isUnderWay = true;
    try {
      const said = await send();
      isLost = false;
      return said;
    } catch (error) {
      // Only the cluster's own refusal tells that no earlier try has arrived.
      if (error instanceof ApiError) isLost = error.isOutcomeUnknown || (isLost && error.code !== "refused");
      throw error;
    } finally {
      isUnderWay = false;
    }
  };
  openDialog(`${title}?`, [html("p", {}, consequence)], title, async (_, report, closed) => {
    const verdict = () => (mayBeDone() ? UNKNOWN : "Not done.");
    /** @type {HTMLElement | undefined} */
    let said;
    /** @type {(text: string, isLasting?: boolean) => void} */
    const say = (text, isLasting) => {
      said?.remove();
      said = announce(text, isLasting);
    };
    closed.onabort = () => mayBeDone() && say(`${title}. ${UNKNOWN}`, true);
    try {
      const tell = (/** @type {string} */ trouble) => report(trouble && `${verdict()} ${trouble}`);
      say(`${title}: ${await insist(() => give(closed), tell, { signal: closed })}`);
    } catch (error) {
      if (!closed.aborted) throw new Error(`${verdict()} ${failureText(error)}`);
      say(`${title}. ${verdict()}`, mayBeDone());
    } finally {
      refresh();
    }
  });
}

/** @type {(verb: string, subject: string, consequence: string, order: Order) => HTMLElement} */
function orderButton(verb, subject, consequence, order) {
  const title = `${verb} ${subject}`;
  return button(verb, () => confirmOrder(title, consequence, order), { "aria-label": title });
}

/** @type {(caller: Caller, member: Member) => HTMLElement | null} */
export function drainButton({ scope }, { node, name, draining, slots }) {
  if (scope !== "admin") return null;
  if (draining)
    return orderButton("Undrain", name, "The node gets jobs again.", clusterOrder({ "undrain-node": node }));
  const consequence = "The node finishes its jobs and gets no new ones.";
  return slots ? orderButton("Drain", name, consequence, clusterOrder({ "drain-node": { node, within: null } })) : null;
}

/** @type {(verb: string, member: Task) => Order} */
const memberOrder = (verb, { id, index, completed_at }) => {
  return async () => {
    let tries = 0;
    return async () => {
      // This order has no id. If the member has moved on, an earlier try has arrived.
      const now = tries++ > 0 && (await call(`v1/tasks/${id}?index=${index}`));
      const hasArrived = now && now.answer.completed_at !== completed_at;
      const { answer } = hasArrived ? now : await call(`v1/tasks/${id}/${verb}`, { index });
      return `it is ${stateWord(answer.state)}`;
    };
  };
};

const CONSEQUENCES = {
  cancel: {
    job: "The job ends, and its work is discarded.",
    array: "Its running members are stopped, and no more start. The results so far are kept.",
    member: "The member ends, and counts as failed.",
  },
  retry: {
    job: "The job is queued again, with all its attempts.",
    array: "The members that failed or never ran are queued again.",
    member: "The member is queued again, with all its attempts. So are those of its array that never ran.",
  },
};

/**
 * Returns Cancel or Retry, whichever the job's state allows.
 * @type {(caller: Caller, job: AnyJob) => HTMLElement | null}
 */
export function jobButton(caller, job) {
  const { id, state, tenant } = summaryOf(job);
  const mayChange = caller.scope === "admin" || (caller.scope === "submit" && tenant === (caller.tenant ?? ""));
  if (!mayChange || ["cancelling", "done"].includes(state)) return null;
  const verb = ENDED.includes(state) ? "retry" : "cancel";
  const member = "task" in job && job.index !== null && job;
  const sort = member ? "member" : "task" in job && job.array ? "array" : "job";
  const order = member ? memberOrder(verb, member) : clusterOrder({ [`${verb}-job`]: id });
  return orderButton(capitalize(verb), id, CONSEQUENCES[verb][sort], order);
}

/** @type {(caller: Caller, candidate: Model, champion: string | null) => HTMLElement | null} */
export function promoteButton({ scope }, { configuration, entry }, champion) {
  if (scope !== "admin" || entry.state !== "candidate" || !(entry.evidence.wins + entry.evidence.losses)) return null;
  const consequence =
    `The model becomes the champion of ${configuration} if its matches so far pass the promotion rule. ` +
    "If they fail it, the model is rejected for good.";
  const order = { "judge-model": { configuration, model: entry.record.hash, expected: champion } };
  return orderButton("Promote", `#${entry.number}`, consequence, clusterOrder(order));
}
