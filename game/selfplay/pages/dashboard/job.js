// One job, task, array or member: what `job show` prints, with its log.

/** @import { Caller } from "../sign-in.js" */
/** @import { Source } from "./sources.js" */
/** @import { AnyJob, Attempt, Context, History, Job, Output, Why } from "./types" */
import { html } from "../dom.js";
import { byteSize, clockTime, counted, duration } from "../format.js";
import { jobButton } from "./actions.js";
import { queryString } from "./address.js";
import { footer } from "./lists.js";
import { logCard, taskLogCard } from "./log.js";
import { membersCard } from "./members.js";
import { nodeLink } from "./nodes.js";
import {
  actions,
  card,
  details,
  fields,
  joined,
  link,
  loaded,
  muted,
  prose,
  table,
  titleCard,
  withCommas,
} from "./parts.js";
import { seesTasks } from "./queue.js";
import { HOURLY, isRefused, OFTEN, SOMETIMES, watch } from "./sources.js";
import { ENDED, stateBadge, summaryOf } from "./summary.js";
import { callExactly, filesCard, resultCard, taskFields, taskPath } from "./task.js";

const WORKERS_SHOWN = 8;
/** The pages of the archive, of up to 16 MB each, that are searched without being asked. */
const ARCHIVE_PAGES = 4;

/**
 * Looks in the archive for a job that has left the queue. `next` is the place at which the search has paused.
 * @type {(id: string, start: string | undefined) => Source<AnyJob | null> & {next?: string}}
 */
function watchArchive(id, start) {
  let from = start;
  for (let page = 0; page < ARCHIVE_PAGES; page++) {
    /** @type {Source<History>} */
    const { answer, ...rest } = watch(`v1/history${queryString({ read: "stale", job: id, from })}`, HOURLY);
    if (answer?.broken) return { error: answer.broken, trouble: `The archive cannot be read: ${answer.broken}.` };
    if (!answer?.next || answer.jobs.length) return { ...rest, answer: answer && (answer.jobs[0] ?? null) };
    from = answer.next;
  }
  return { answer: null, next: from };
}

/** @type {(caller: Caller, id: string, from?: string) => ReturnType<typeof watchArchive> & {isArchived?: true}} */
function watchJob(caller, id, from) {
  const path = `v1/jobs/${id}?read=stale`;
  /** @type {Source<AnyJob>} */
  const recent = watch(path, OFTEN, () => callExactly(path));
  if (!isRefused(recent, 404)) return recent;
  const says = (/** @type {Source<unknown>} */ { error }, /** @type {string} */ words) => `${error}`.includes(words);
  // Logs name a member by an id of its own, which only the routes of tasks explain.
  const asTask = seesTasks(caller) && !id.includes(".") ? watch(`v1/tasks/${id}`, HOURLY) : {};
  if (says(asTask, "is a member")) return { error: asTask.error };
  // Any other reason is about a task: it was deleted, or this key or node cannot show it.
  return says(recent, "there is no job") ? { ...watchArchive(id, from), isArchived: true } : { error: recent.error };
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
  const { state, work } = summaryOf(job);
  const hasEnded = ENDED.includes(state);
  const until = typeof job.state === "object" && job.state.delayed?.until;
  return fields({
    Work: link(work, "learning", spec.configuration),
    Tenant: terms.tenant,
    Submitted: clockTime(job.submitted_date),
    Ended: hasEnded && clockTime(job.changed_date),
    Waits: until && `${duration(until - job.changed)} from ${clockTime(job.changed_date)} on`,
    Failures: joined(
      `${job.failures} of ${counted(spec.retry.attempts_max, "attempt")}`,
      job.losses && `${job.losses} lost`,
    ),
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

/** @param {AnyJob} job */
function explanation(job) {
  const { state, node } = summaryOf(job);
  const last = job.attempts?.at(-1);
  if (state !== "dead") {
    if (job.note) return html("p", { class: "lead" }, ...prose(job.note));
    return "task" in job && job.error && html("p", { class: "lead" }, job.error);
  }
  const place = node ? ["Its last attempt was on ", nodeLink(node.id, node.name ?? last?.name), ": "] : [];
  // What a program has printed is not set as prose.
  const reason =
    "task" in job ? [place.length > 0 && "\n", job.error?.trim()] : prose(job.note || (last?.reason ?? ""));
  return html("p", { class: "lead failure" }, ...place, ...reason);
}

/** @param {AnyJob} job */
function waitingCard(job) {
  const path = "task" in job ? taskPath(job, "/why") : `v1/tasks/${job.id}/why`;
  /** @type {Source<Why>} */
  const source = watch(path, SOMETIMES);
  // A worker never has this answer.
  if (!source.answer && isRefused(source, 503)) return card("Why it waits", [], muted(source.trouble));
  const contents = loaded(source, ({ summary, workers }) => [
    html("p", { class: "lead" }, ...prose(`${summary}.`)),
    workers.length > 0 &&
      table(
        ["Worker|name", "Verdict|text"],
        workers.slice(0, WORKERS_SHOWN).map(({ node, reason }) => [node, nodeLink(node, node), prose(reason)]),
        "",
      ),
    workers.length > WORKERS_SHOWN && footer({}, `${WORKERS_SHOWN} of ${workers.length}`, null),
  ]);
  return card("Why it waits", [], contents);
}

/** @type {(job: AnyJob, context: Context) => (HTMLElement | false | undefined)[]} */
function cardsOf(job, context) {
  const attempts = job.attempts ?? [];
  const attemptsCard = attempts.length > 0 && card("Attempts", [], attemptTable(attempts));
  if (!("task" in job)) {
    const last = attempts.at(-1);
    return [last && logCard(context, last, job), attemptsCard, card("Details", [], jobFields(job))];
  }
  return [
    job.array ? membersCard(job, job.array, context.options) : resultCard(job),
    filesCard(job, context.options),
    !job.array && (job.has_log || attempts.length > 0) && taskLogCard(job),
    attemptsCard,
    card("Details", [], taskFields(job)),
  ];
}

/** @param {Context} context */
export function jobView(context) {
  const { id, caller, options } = context;
  if (!/^j\d+(\.\d+)?$/.test(id)) {
    return [
      titleCard(`Job ${id}`, [], muted("The id of a job looks like j42, and that of an array's member like j42.7.")),
    ];
  }
  const source = watchJob(caller, id, options.from);
  const job = source.answer;
  if (!job) {
    const missing = source.next
      ? muted("It is not among the newer jobs. ", link("Search further", "job", id, { from: source.next }))
      : muted("Neither the queue nor the archive has this job.");
    const contents = loaded(source, () => missing);
    return [titleCard(`Job ${id}`, [], contents)];
  }
  const { state, work, progress } = summaryOf(job);
  const noun = "task" in job && job.array ? "Array" : id.includes(".") ? "Member" : "Job";
  // An array counts as running from its first member on.
  const isStuck = state === "running" && "task" in job && job.array?.processing === 0 && job.array.queued > 0;
  const buttons = source.isArchived ? details("archived") : jobButton(caller, job);
  return [
    titleCard(
      `${noun} ${id}`,
      [stateBadge(state), details(work), actions(buttons)],
      loaded(source, () => [explanation(job), progress]),
    ),
    (isStuck || ["waiting", "delayed", "ready"].includes(state)) && waitingCard(job),
    ...cardsOf(job, context),
  ];
}
