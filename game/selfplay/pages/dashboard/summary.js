// Describes built-in jobs, tasks, arrays and members in the same words.

/** @import { AnyJob, ArrayCounts, Job, Summary, Task } from "./types" */
import { capitalize, html } from "../dom.js";
import { count } from "../format.js";
import { badge, joined, meter } from "./parts.js";

export const ENDED = ["done", "cancelled", "dead"];
export const STATES = ["waiting", "delayed", "ready", "running", "cancelling", ...ENDED];
/** @type {Record<string, string>} */
export const KINDS = { selfplay: "Self-play", train: "Train", evaluate: "Evaluate" };
/** @type {Record<string, string>} */
const TONES = { running: "active", done: "good", dead: "critical", failed: "critical", lost: "warning" };

/** @param {string} phase */
export const stateWord = (phase) => (phase === "leased" ? "running" : phase);

/** @param {string} state of a job or an attempt */
export const stateBadge = (state) => badge(TONES[state] ?? "note", state);

/**
 * Returns the line of an error that says most. If the program gave no reason, the error is the end of its log and then
 * the way in which it ended.
 * @param {string | null} error
 */
export function gistOf(error) {
  const lines = error?.split("\n").filter((line) => line.trim()) ?? [];
  return lines.slice(lines.at(-1)?.startsWith("the program ") ? -2 : -1).join("; ");
}

/** @param {number} percent */
export const percentMeter = (percent) => meter(percent ? `${percent}%` : "started", percent, 100);

/** @param {ArrayCounts} members */
function arrayProgress({ count: all, completed, failed }) {
  const done = meter(`${count(completed)} of ${count(all)}`, completed, all);
  return html("div", { class: "tally" }, done, failed > 0 && badge("critical", `${count(failed)} failed`));
}

/** @type {(job: Job) => Summary} */
function ofBuiltIn({ id, spec, terms, state, progress: [done, total], attempts, note, changed_date }) {
  const word = stateWord(typeof state === "string" ? state : Object.keys(state)[0]);
  const node = (typeof state === "object" && (state.leased ?? state.cancelling)?.node) || attempts?.at(-1)?.node;
  const label = total ? `${count(done)} of ${count(total)}` : "started";
  return {
    id,
    cursor: id,
    state: word,
    work: `${KINDS[spec.kind] ?? capitalize(spec.kind)} ${spec.configuration}`,
    tenant: terms.tenant,
    node: node ? { id: node } : null,
    progress: word === "running" ? meter(label, done, total) : null,
    note,
    changed: changed_date,
    keywords: joined(spec.unique_key, ...terms.labels),
  };
}

/** @type {(task: Task) => Summary} */
function ofTask(task) {
  const { id, index, array, node } = task;
  const state = stateWord(task.state);
  return {
    id: index === null ? id : `${id}.${index}`,
    // The members of an array have the ids that follow its own.
    cursor: index === null ? id : `j${Number(id.slice(1)) + 1 + index}`,
    state,
    work: array ? `${task.task} × ${count(array.count)}` : task.task,
    tenant: task.tenant,
    node: node ? { id: task.attempts.at(-1)?.node ?? node, name: node } : null,
    progress: array ? arrayProgress(array) : state === "running" ? percentMeter(task.progress) : null,
    note: state === "done" ? "" : gistOf(task.error),
    changed: task.completed_at ?? task.attempts.at(-1)?.began_date ?? task.started_at ?? task.created_at,
    keywords: joined(task.name, task.error),
  };
}

/** @type {(job: AnyJob) => Summary} */
export const summaryOf = (job) => ("task" in job ? ofTask(job) : ofBuiltIn(job));
