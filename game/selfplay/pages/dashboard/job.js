// One job: what `job show` prints, and its lines in the log of the node that ran it.

/** @import { Source } from "./sources.js" */
/** @import { Attempt, Context, History, Job, Output } from "./types" */
import { ApiError } from "../api.js";
import { html } from "../dom.js";
import { byteSize, clockTime, counted, duration } from "../format.js";
import { cancelButton, retryButton } from "./actions.js";
import { queryString } from "./address.js";
import { ENDED, progressOf, stateBadge, stateOf, workOf } from "./jobs.js";
import { logCard } from "./log.js";
import { nodeLink } from "./nodes.js";
import { actions, card, fields, joined, link, loaded, muted, prose, table, titleCard, withCommas } from "./parts.js";
import { HOURLY, OFTEN, RARELY, SOMETIMES, watch } from "./sources.js";

/** The pages of the archive, of up to 16 MB each, that are searched without being asked. */
const ARCHIVE_PAGES = 4;

/**
 * Looks in the archive for a job that has left the queue. `next` is the place at which the search has paused.
 * @type {(id: string, start: string | undefined) => Source<Job | null> & {next?: string}}
 */
function watchJob(id, start) {
  /** @type {Source<Job>} */
  const recent = watch(`v1/jobs/${id}?read=stale`, OFTEN);
  if (!(recent.error instanceof ApiError && recent.error.status === 404)) return recent;
  let from = start;
  for (let page = 0; page < ARCHIVE_PAGES; page++) {
    /** @type {Source<History>} */
    const { answer, error } = watch(`v1/history${queryString({ read: "stale", job: id, from })}`, HOURLY);
    if (answer?.broken) return { error: `the archive cannot be read: ${answer.broken}` };
    if (!answer?.next || answer.jobs.length) return { error, answer: answer && (answer.jobs[0] ?? null) };
    from = answer.next;
  }
  return { answer: null, next: from };
}

/** @type {(output: Output, configuration: string) => HTMLElement} */
function outputLine({ segment, model, ...other }, configuration) {
  if (model)
    return html("div", {}, link(`network ${model.hash.slice(0, 8)}`, "model", `${model.hash}:${configuration}`));
  if (!segment) return html("div", {}, html("code", {}, JSON.stringify(other)));
  const text = `${counted(segment.games, "game")}, ${counted(segment.rows, "row")}, ${byteSize(segment.bytes)} · `;
  return html("div", {}, text, link("Watch one", "game", `${configuration}/${segment.hash}`));
}

/** @param {Job} job */
function jobFields(job) {
  const { spec, terms } = job;
  const device = spec.needs.device === "cuda" ? "a GPU" : "any device";
  const hasEnded = ENDED.includes(stateOf(job));
  const until = typeof job.state === "object" && job.state.delayed?.until;
  return fields({
    Work: link(workOf(job), "learning", spec.configuration),
    Tenant: terms.tenant,
    Progress: !hasEnded && job.progress[1] > 0 && progressOf(job),
    Submitted: clockTime(job.submitted_date),
    Ended: hasEnded && clockTime(job.changed_date),
    Waits: until && `${duration(until - job.changed)} from ${clockTime(job.changed_date)} on`,
    Failures: joined(`${job.failures} of ${spec.retry.attempts_max} attempts`, job.losses && `${job.losses} lost`),
    "Time limit": job.time_limit_ms && `${duration(job.time_limit_ms)} for each attempt`,
    Needs: joined(
      spec.needs.slots ? counted(spec.needs.slots, "slot") : "turns on a slot",
      device,
      terms.gpu_memory_mib && `${byteSize(terms.gpu_memory_mib * 2 ** 20)} of GPU memory`,
      ...terms.labels,
    ),
    Priority: String(spec.priority),
    After: withCommas(spec.after.map((id) => link(id, "job", id))),
    Key: spec.unique_key,
    Trace: job.trace,
    Payload: html("code", {}, spec.payload),
    Made: job.outputs.map((output) => outputLine(output, spec.configuration)),
  });
}

/** @param {Attempt[]} attempts */
const attemptTable = (attempts) =>
  table(
    ["Began|wide", "Node|name", "Outcome", "Took|number wide", "Reason|text"],
    attempts.map(({ node, name, outcome, reason, began, began_date, ended }) => [
      `${began} ${node}`,
      clockTime(began_date),
      nodeLink(node, name),
      stateBadge(outcome),
      ended !== null && duration(ended - began),
      reason,
    ]),
    "",
  );

/** @param {Job} job */
function explanation(job) {
  const [last, isDead] = [job.attempts?.at(-1), stateOf(job) === "dead"];
  if (!isDead) return job.note && html("p", { class: "lead" }, ...prose(job.note));
  const place = last ? ["Its last attempt was on ", nodeLink(last.node, last.name), ": "] : [];
  return html("p", { class: "lead failure" }, ...place, ...prose(job.note || (last?.reason ?? "")));
}

/** @param {Context} context */
export function jobView({ id, caller, options }) {
  const title = `Job ${id}`;
  if (!/^j\d+$/.test(id)) return [titleCard(title, [], muted("The id of a job looks like j42."))];
  const source = watchJob(id, options.from);
  const missing = source.next
    ? muted("It is not among the newer jobs. ", link("Search further", "job", id, { from: source.next }))
    : muted("Neither the queue nor the archive has this job.");
  const job = source.answer;
  if (!job)
    return [
      titleCard(
        title,
        [],
        loaded(source, () => missing),
      ),
    ];
  const attempts = job.attempts ?? [];
  const last = attempts.at(-1);
  const buttons = actions(retryButton(caller, job), cancelButton(caller, job));
  return [
    titleCard(
      title,
      [stateBadge(stateOf(job)), buttons],
      loaded(source, () => explanation(job)),
    ),
    last && logCard({ caller, options }, last, id, last.ended === null ? SOMETIMES : 3 * RARELY),
    attempts.length > 0 && card("Attempts", [], attemptTable(attempts)),
    card("Details", [], jobFields(job)),
  ];
}
