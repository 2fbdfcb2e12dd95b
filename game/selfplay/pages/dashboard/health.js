// The first card: the cluster's health, its totals and its worst problems.

/** @import { Context, Status } from "./types" */
import { html } from "../dom.js";
import { count, counted } from "../format.js";
import { ageMark, link, muted } from "./parts.js";
import { foldGoneWorkers, problemLine, problemsOf } from "./problems.js";
import { watchStatus } from "./sources.js";

/** More would push the learning off the first screen. */
const PROBLEMS_SHOWN = 3;

const HEALTH = {
  healthy: { title: "Healthy", tone: "good" },
  degraded: { title: "Degraded", tone: "warning" },
  "no-quorum": { title: "No quorum", tone: "critical" },
  unknown: { title: "Health unknown", tone: "note" },
};

/** @type {(status: Status, isCurrent: boolean) => {title: string, tone: string}} */
export const healthOf = (status, isCurrent) => HEALTH[isCurrent ? status.health : "unknown"];

/** @param {Context} context */
export function healthCard({ status, isCurrent }) {
  const { title, tone } = healthOf(status, isCurrent);
  const { running, ready, dead } = status.jobs;
  /** @type {(number: number, state: string) => HTMLElement} */
  const jobs = (number, state) => link(count(number), "jobs", "", { state });
  const figures = Object.entries({
    "Nodes up": link(`${count(status.members_up)} of ${count(status.members)}`, "nodes"),
    Running: jobs(running, "running"),
    Ready: jobs(ready, "ready"),
    "Dead jobs": jobs(dead, "dead"),
    Games: count(status.progress.reduce((sum, { games }) => sum + games, 0)),
  }).map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value)));
  const summary = isCurrent ? leadership(status) : "This is the last state that the node reported.";
  const verdict = html("div", {}, html("h1", { class: `light ${tone}` }, title), muted(summary));
  const problems = foldGoneWorkers(problemsOf(status));
  const more = problems.length - PROBLEMS_SHOWN;
  return html(
    "section",
    { class: "card", id: "health", "aria-label": "Health" },
    ageMark(watchStatus()),
    html("div", { class: "verdict" }, verdict, html("dl", {}, ...figures)),
    problems.length > 0 && html("ul", {}, ...problems.slice(0, PROBLEMS_SHOWN).map(problemLine)),
    more > 0 && html("small", {}, link(counted(more, "more problem"), "problems")),
  );
}

/** @param {Status} status */
function leadership({ leader, quorum: { failure_tolerance: spare } }) {
  if (!leader.confirmed) return "There is no confirmed leader. This is the last known state.";
  if (spare === 0) return `${leader.name} leads. The cluster cannot lose a voter.`;
  if (spare === null) return `${leader.name} leads.`;
  return `${leader.name} leads. The cluster can lose ${counted(spare, "voter")}.`;
}
