// The first card: the cluster's health, its totals and its worst problems.

/** @import { Source } from "./sources.js" */
/** @import { Context, Status, Task } from "./types" */
import { html } from "../dom.js";
import { clockTime, count, counted } from "../format.js";
import { addressOf } from "./address.js";
import { isLearning } from "./learning.js";
import { ageMark, details, link, muted } from "./parts.js";
import { foldGoneWorkers, problemLine, problemsOf } from "./problems.js";
import { jobsIn, seesTasks, watchCounts } from "./queue.js";
import { RARELY, watch, watchStatus } from "./sources.js";
import { stateBadge, summaryOf } from "./summary.js";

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

/**
 * A user's failure is no problem of the cluster, but must not go unnoticed either.
 * @param {string} lastDead
 */
function deadTaskLine(lastDead) {
  /** @type {Source<Task>} */
  const { answer: job } = watch(`v1/tasks/${lastDead}`, RARELY);
  if (job?.state !== "dead") return null;
  const { id, work, note, changed } = summaryOf(job);
  const text = html("a", { href: addressOf("job", id), class: "clamped" }, `${id} (${work}) has died: ${note}`);
  return html("li", { "data-key": id }, stateBadge("dead"), text, details(clockTime(changed)));
}

/** @param {Context} context */
export function healthCard({ caller, status, isCurrent }) {
  const { title, tone } = healthOf(status, isCurrent);
  const { groups, hasTasks, lastDead, sources } = watchCounts();
  /** @param {keyof Status["jobs"]} state */
  const jobs = (state) => {
    // The status counts an array's members, and the lists to which these figures lead count the array.
    const listed = groups && jobsIn(groups.filter((group) => group.state === state));
    const number = hasTasks && seesTasks(caller) ? listed : status.jobs[state];
    const attributes = {
      href: addressOf("jobs", "", { state }),
      class: state === "dead" && Boolean(number) && "error",
    };
    return html("a", attributes, number === undefined ? "…" : count(number));
  };
  const figures = Object.entries({
    "Nodes up": link(`${count(status.members_up)} of ${count(status.members)}`, "nodes"),
    Running: jobs("running"),
    Ready: jobs("ready"),
    "Dead jobs": jobs("dead"),
    ...(isLearning(status) && { Games: count(status.progress.reduce((sum, { games }) => sum + games, 0)) }),
  }).map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value)));
  const summary = isCurrent ? leadership(status) : "This is the last state that the node reported.";
  const verdict = html("div", {}, html("h1", { class: `light ${tone}` }, title), muted(summary));
  const problems = foldGoneWorkers(problemsOf(status));
  const more = problems.length - PROBLEMS_SHOWN;
  const lines = [...problems.slice(0, PROBLEMS_SHOWN).map(problemLine), lastDead && deadTaskLine(lastDead)].filter(
    Boolean,
  );
  return html(
    "section",
    { class: "card", id: "health", "aria-label": "Health" },
    [watchStatus(), ...sources].map(ageMark).find(Boolean),
    html("div", { class: "verdict" }, verdict, html("dl", {}, ...figures)),
    lines.length > 0 && html("ul", {}, ...lines),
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
