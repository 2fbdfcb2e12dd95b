// The first section: the cluster's health and its problems, worst first.

/** @import { Problem, Status } from "./types" */
import { html } from "../dom.js";
import { badge, count, details, duration, row, rows } from "./format.js";

const HEALTH = {
  healthy: { title: "Healthy", tone: "good" },
  degraded: { title: "Degraded", tone: "warning" },
  "no-quorum": { title: "No quorum", tone: "critical" },
  unknown: { title: "Health unknown", tone: "note" },
};

/** @type {(status: Status, isCurrent: boolean) => {title: string, tone: string}} */
export const healthOf = (status, isCurrent) => HEALTH[isCurrent ? status.health : "unknown"];

/**
 * @param {Status} status
 * @param {boolean} isCurrent false if the last attempt to read the status failed
 */
export function healthSection(status, isCurrent) {
  const { title, tone } = healthOf(status, isCurrent);
  const figures = Object.entries({
    "Nodes up": `${status.members_up} of ${status.members}`,
    "Jobs running": count(status.jobs.running),
    "Jobs done": count(status.jobs.done),
    Games: count(status.progress.reduce((sum, { games }) => sum + games, 0)),
  }).map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value)));
  const summary = isCurrent ? leadership(status) : "This is the last state that the node reported.";
  const verdict = html("div", {}, html("h1", { class: tone }, title), html("p", { class: "muted" }, summary));
  const problems = status.problem_details?.length
    ? foldGoneWorkers(status.problem_details).map(problemRow)
    : status.problems.map((summary) => problemRow({ severity: "warning", summary }));
  return [html("div", { class: "overview" }, verdict, html("dl", {}, ...figures)), rows(problems, "")];
}

/**
 * Replaces the notes about several workers that are gone with one.
 * @type {(problems: Problem[]) => Problem[]}
 */
function foldGoneWorkers(problems) {
  const gone = problems.filter(({ code, severity }) => code === "worker-gone" && severity === "note");
  if (gone.length < 2) return problems;
  const summary = `${count(gone.length)} workers are gone`;
  const advice = "they are listed last among the nodes, and are forgotten by themselves";
  return [...problems.filter((problem) => !gone.includes(problem)), { severity: "note", summary, advice }];
}

/** @param {Status} status */
function leadership({ leader, quorum: { failure_tolerance: spare } }) {
  if (!leader.confirmed) return "There is no confirmed leader. This is the last known state.";
  if (spare === 0) return `${leader.name} leads. The cluster cannot lose a voter.`;
  if (spare === null) return `${leader.name} leads.`;
  return `${leader.name} leads. The cluster can lose ${spare} ${spare > 1 ? "voters" : "voter"}.`;
}

/** @param {Problem} problem */
function problemRow({ severity, summary, advice = "", age_ms, silenced }) {
  return row(
    "",
    [silenced ? badge("note", "silenced") : badge(severity, severity)],
    [...withCode(summary), html("small", {}, ...withCode(silenced?.reason ?? advice))],
    [details(age_ms && `for ${duration(age_ms)}`)],
  );
}

/**
 * Sets the parts between backticks as code.
 * @param {string} text
 */
const withCode = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html("code", {}, part) : part));
