// The nodes with their roles, load, GPUs and work. Those that need attention come first, and those that are gone last.

/** @import { Caller } from "../sign-in.js" */
/** @import { Cluster, Job, Member, Memory } from "./types" */
import { html } from "../dom.js";
import { drainButton } from "./actions.js";
import { badge, count, details, heading, meter, row, rows } from "./format.js";
import { holderOf, kindOf } from "./jobs.js";

/**
 * @param {Cluster} cluster
 * @param {Caller} caller
 */
export function nodesSection({ members = [], running = [], status }, caller) {
  const leader = status?.leader.confirmed && status.leader.node;
  const sorted = members.toSorted((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, "en", { numeric: true }));
  const items = sorted.map((member) => {
    const jobs = running.filter((job) => holderOf(job) === member.node);
    return row(member.node, identity(member, member.node === leader), load(member), work(member, jobs), [
      drainButton(caller, member),
    ]);
  });
  return [heading("Nodes"), rows(items, "No node is known.")];
}

/** @param {string} state */
const isGone = (state) => state !== "up" && state !== "suspect";

/** @param {Member} member */
function rank({ state, role, draining, work }) {
  if (isGone(state)) return role === "voter" ? 3 : 4;
  if (state !== "up" || draining || work?.trouble) return 0;
  return role === "voter" ? 1 : 2;
}

/**
 * @param {Member} member
 * @param {boolean} isLeader
 */
function identity({ name, state, role, zone, labels, draining, jobs }, isLeader) {
  return [
    html("strong", {}, name),
    isLeader && badge("note", "leader"),
    state !== "up" && badge(state === "left" ? "note" : "critical", state),
    draining && badge("warning", jobs ? "draining" : "drained"),
    details(role, zone, ...labels),
  ];
}

/** @param {Memory} memory */
const gibibytes = ({ memory_used_mib, memory_mib }) =>
  `${(memory_used_mib / 1024).toFixed(1)} of ${(memory_mib / 1024).toFixed(1)} GiB`;

/** @param {Member} member */
function load({ report, state }) {
  if (!report || state !== "up") return [];
  const { cpu_percent, cores, memory_used_mib, memory_mib } = report.load;
  return [
    meter(`CPU ${cpu_percent}% of ${cores} ${cores === 1 ? "core" : "cores"}`, cpu_percent, 100),
    meter(`RAM ${gibibytes(report.load)}`, memory_used_mib, memory_mib),
    ...report.devices.flatMap((gpu) => [
      gpu.busy_percent === null
        ? details(gpu.model)
        : meter(`${gpu.model} ${gpu.busy_percent}%`, gpu.busy_percent, 100),
      meter(`GPU memory ${gibibytes(gpu)}`, gpu.memory_used_mib, gpu.memory_mib),
    ]),
  ];
}

/**
 * @param {Member} member
 * @param {Job[]} running
 */
function work({ state, slots, jobs, resting, work }, running) {
  const kinds = [...new Set(running.map((job) => `${kindOf(job)} ${job.spec.configuration}`))];
  const doing = kinds.join(", ");
  const counts = Object.entries({ done: work?.done, failed: work?.failed, lost: work?.lost, slow: work?.slow });
  const trouble = work?.drained_for ?? resting ?? work?.trouble;
  return [
    slots > 0 && !isGone(state) && (doing || (jobs ? "Busy" : "Idle")),
    details(
      slots && `${slots} ${slots === 1 ? "slot" : "slots"}`,
      ...counts.map(([name, value]) => value && `${count(value)} ${name}`),
    ),
    trouble && html("small", { class: "error" }, trouble),
  ];
}
