// One node: what `node show` and `node logs` print, with its problems, jobs and events.

/** @import { Context, Member } from "./types" */
import { html } from "../dom.js";
import { count, counted, duration, rounded } from "../format.js";
import { drainButton } from "./actions.js";
import { eventsCard } from "./events.js";
import { runningCard } from "./jobs.js";
import { logCard } from "./log.js";
import { gpuWork, memoryMeter, nodeBadges, troubleOf, watchMembers } from "./nodes.js";
import { actions, fields, joined, loaded, meter, muted, prose, titleCard } from "./parts.js";
import { problemsCard, problemsOf } from "./problems.js";
import { OFTEN } from "./sources.js";

/** @param {Member} member */
function nodeFields(member) {
  const { work, report, protocols } = member;
  const outcomes = work && /** @type {const} */ (["done", "failed", "lost", "returned", "slow"]);
  return fields({
    State: joined(
      member.since_ms === null ? member.state : `${member.state} for ${duration(member.since_ms)}`,
      member.drained_in_ms && `its jobs are taken back in ${duration(member.drained_in_ms)}`,
    ),
    Role: member.role,
    Work: member.session
      ? `${counted(member.jobs, "job")} on ${counted(member.slots, "slot")}, session ${member.session}`
      : "no session: it runs no jobs",
    Outcomes: outcomes?.map((name) => `${count(work?.[name] ?? 0)} ${name}`).join(" · "),
    Cooldown: work?.rests_for_ms && `it gets no work for ${duration(work.rests_for_ms)}, then one job to try`,
    CPU:
      report &&
      meter(`${report.load.cpu_percent}% of ${counted(report.load.cores, "core")}`, report.load.cpu_percent, 100),
    Memory: report && memoryMeter(report.load),
    GPUs: report?.devices.flatMap((gpu) => [
      html("div", {}, joined(gpu.name, gpu.model, gpu.driver && `driver ${gpu.driver}`, gpuWork(gpu))),
      gpu.busy_percent !== null && meter(`${gpu.busy_percent}% busy`, gpu.busy_percent, 100),
      gpu.memory_used_mib > 0 && memoryMeter(gpu),
    ]),
    Zone: member.zone,
    Labels: joined(...member.labels),
    Address: joined(member.address, ...member.advertised, member.relay && `through ${member.relay}`),
    HTTP: member.http,
    "Round trip": member.rtt_us && `${rounded(member.rtt_us / 1000)} ms`,
    Version: joined(member.version, protocols && `protocol ${protocols.oldest} to ${protocols.newest}`),
    Id: joined(member.node, member.generation && `incarnation ${member.generation}`),
  });
}

/** @param {Context} context */
export function nodeView(context) {
  const { id, caller, status } = context;
  const source = watchMembers(OFTEN);
  const members = source.answer ?? [];
  // A replacement often has the name of a node that is gone.
  const named = members.filter(({ name }) => name === id);
  const member = members.find(({ node }) => node === id) ?? named.find(({ state }) => state === "up") ?? named[0];
  if (!member) {
    const missing = loaded(source, () => muted("The cluster has no such node, or has forgotten it."));
    return [titleCard(`Node ${id}`, [], missing), source.answer && eventsCard({ node: id })];
  }
  const { node, name } = member;
  const trouble = troubleOf(member);
  const problems = problemsOf(status).filter(({ subject }) => subject === name);
  return [
    titleCard(
      `Node ${name}`,
      [...nodeBadges(member, status), actions(drainButton(caller, member))],
      trouble && html("p", { class: "lead failure" }, ...prose(trouble)),
      loaded(source, () => nodeFields(member)),
    ),
    problemsCard(problems),
    member.slots > 0 && runningCard(caller, node),
    logCard(context, member),
    eventsCard({ node }),
  ];
}
