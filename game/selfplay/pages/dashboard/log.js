// The end of a node's log, its lines about a built-in job, and what a task prints.

/** @import { Source } from "./sources.js" */
/** @import { Context, Job, LogPage, Task } from "./types" */
import { call } from "../api.js";
import { html } from "../dom.js";
import { clockTime, count } from "../format.js";
import { filters, footer, isFound } from "./lists.js";
import { actions, card, link, loaded, muted } from "./parts.js";
import { OFTEN, SOMETIMES, watch } from "./sources.js";
import { summaryOf } from "./summary.js";
import { taskPath } from "./task.js";

const LINES_SHOWN = 100;
/** All that a node keeps. */
const LINES_KEPT = 5000;
const TASK_CHARACTERS_SHOWN = 100_000;

/** @param {Node} text */
const logBox = (text) => html("div", { class: "log", role: "group", "aria-label": "Lines", tabindex: 0 }, text);

/**
 * Shows the time as the rest of the page does, and leaves out its trace and the module that wrote it.
 * @param {string} line
 */
function logLine(line) {
  const [, date, level, text] = line.match(/^(\d{4}-\S+Z) +([A-Z]+) (.*)$/s) ?? [];
  if (!date) return html("div", {}, line);
  const tone = { WARN: "warning", ERROR: "critical" }[level];
  const time = html("span", { class: "muted" }, `${clockTime(date)} `);
  return html(
    "div",
    { class: tone },
    time,
    tone && `${level} `,
    text.replace(/(^job(\{.*?\})?: )?riftmesh\w*(::\w+)*: /, ""),
  );
}

/**
 * Some lines about a job have only its trace, which it shares with the other jobs of its submission.
 * @type {(line: string, job: Job) => boolean}
 */
function isAbout(line, { id, trace }) {
  const named = /** @type {string[]} */ (line.match(/\bj\d+\b/g) ?? []);
  return named.length ? named.includes(id) : Boolean(trace && line.includes(trace));
}

/**
 * @param {Pick<Context, "caller" | "options">} context
 * @param {{node: string, name: string | null}} node
 * @param {Job} [job]
 */
export function logCard({ caller, options }, { node, name }, job) {
  const title = job ? `Log on ${name ?? node}` : "Log";
  if (caller.scope !== "admin") return card(title, [], muted("Logs need a key with the scope admin."));
  const isSearch = job || options.search;
  const path = `v1/nodes/${encodeURIComponent(node)}/logs?lines=${isSearch ? LINES_KEPT : LINES_SHOWN}`;
  // A job that changes has new lines, which must not wait for the end of a long pause.
  /** @type {Source<{lines: string[]}>} */
  const source = watch(`${path} at ${job?.changed}`, SOMETIMES, () => call(path));
  const contents = loaded(source, ({ lines }) => {
    const found = lines.filter((line) => (job ? isAbout(line, job) : isFound(options, [line])));
    const shown = found.slice(-LINES_SHOWN);
    const among = `the node's last ${count(lines.length)} lines`;
    if (!shown.length) return muted(`Nothing ${job ? `about ${job.id} ` : ""}is among ${among}.`);
    const text = html("div", {}, ...shown.map(logLine));
    const summary = isSearch
      ? `${shown.length} of ${count(found.length)} matches among ${among}`
      : `These are ${among}`;
    return [logBox(text), footer({}, summary, null)];
  });
  return card(
    title,
    [job && actions(link("Whole log", "node", node))],
    !job && filters(options, "Search the log"),
    contents,
  );
}

/**
 * Adds what a task has printed since the previous read.
 * @type {(task: Task) => import("./sources.js").Read<LogPage & {isCut: boolean}>}
 */
const readOn = (task) => async (previous) => {
  const place = { offset: previous?.offset.toString(), attempt: previous?.attempt.toString() };
  const envelope = await call(taskPath(task, "/log", place));
  const text = (previous?.text ?? "") + envelope.answer.text;
  const isCut = previous?.isCut || text.length > TASK_CHARACTERS_SHOWN;
  return { ...envelope, answer: { ...envelope.answer, text: text.slice(-TASK_CHARACTERS_SHOWN), isCut } };
};

/**
 * Leaves what a terminal would: no colour codes, and the last state of a line that is drawn again and again.
 * @param {string} text
 */
const asOnTerminal = (text) =>
  text
    .split("\u001b")
    .map((part, at) => (at ? part.replace(/^\[[\d;?]*[A-Za-z]/, "") : part))
    .join("")
    .split("\n")
    .map((line) => line.split("\r").findLast(Boolean) ?? "")
    .join("\n");

/** @param {Task} task */
export function taskLogCard(task) {
  const source = watch(taskPath(task, "/log"), task.completed_at ? SOMETIMES : OFTEN, readOn(task));
  const command = html("code", {}, `riftmesh job logs ${summaryOf(task).id}`);
  const contents = loaded(source, ({ text, isCut, ended }) => [
    text ? logBox(html("div", {}, asOnTerminal(text))) : muted(`It has printed nothing${ended ? "" : " yet"}.`),
    isCut && html("small", {}, "This is the end of the log. ", command, " prints all that is kept."),
  ]);
  return card("Log", [], contents);
}
