// The list of nodes. Those that need attention come first, and those that are gone are folded away.

/** @import { Source } from "./sources.js" */
/** @import { Context, Gpu, Member, Memory, Status } from "./types" */
import { html } from "../dom.js";
import { count, counted } from "../format.js";
import { filter, filters, footer, isFound, meets, paged, tally } from "./lists.js";
import { actions, badge, card, details, joined, link, loaded, meter, table, titleCard } from "./parts.js";
import { OFTEN, RARELY, watch } from "./sources.js";

const CARD_ROWS = 6;
const byName = new Intl.Collator("en", { numeric: true }).compare;

/** @type {(pauseMs: number) => Source<Member[]>} */
export const watchMembers = (pauseMs) => watch("v1/members?read=stale", pauseMs);

/** @type {(node: string, name: string | null | undefined) => HTMLElement} */
export const nodeLink = (node, name) => link(name ?? node, "node", node);

/**
 * A node that still holds a session may yet be at work, although gossip does not know it.
 * @param {Member} member
 */
const isGone = ({ state, session }) => state !== "up" && state !== "suspect" && !(state === "unknown" && session);

/**
 * A voter that is gone endangers the quorum, so it stays in view.
 * @param {Member} member
 */
const isFolded = (member) => isGone(member) && member.role !== "voter";

/** @param {Member} member */
export const troubleOf = ({ work, resting }) => work?.drained_for ?? resting ?? work?.trouble;

/** @param {Gpu} gpu */
export const gpuWork = ({ state, positions_per_second: positions, rows_per_second: rows }) =>
  joined(state, positions > 0 && `${count(positions)} positions/s`, rows > 0 && `${count(rows)} rows/s`);

/** @param {Member} member */
function stateOf(member) {
  if (member.state === "up" && member.draining) return member.jobs ? "draining" : "drained";
  return member.state;
}

/** @param {Member} member */
const rank = (member) => (stateOf(member) !== "up" || troubleOf(member) ? 0 : member.role === "voter" ? 1 : 2);

/** @param {Member[]} members */
const sorted = (members) => members.toSorted((a, b) => rank(a) - rank(b) || byName(a.name, b.name));

/** @type {(member: Member, status: Status) => (HTMLElement | false)[]} */
export function nodeBadges({ node, state, draining, jobs }, { leader }) {
  return [
    leader.confirmed && leader.node === node && badge("note", "leader"),
    state !== "up" && badge(state === "left" ? "note" : "critical", state),
    draining && badge("warning", jobs ? "draining" : "drained"),
  ];
}

/** @param {Memory} memory */
export const memoryMeter = ({ memory_used_mib: used, memory_mib: all }) =>
  meter(`${(used / 1024).toFixed(1)} of ${(all / 1024).toFixed(1)} GiB`, used, all);

/** @param {Member} member */
const loadOf = ({ report, state }) => (state === "up" ? report : null);

/** @param {Member} member */
function cpuMeter(member) {
  const load = loadOf(member)?.load;
  return load && meter(`${load.cpu_percent}% of ${load.cores}`, load.cpu_percent, 100);
}

/** @param {Member} member */
const slotsOf = (member) => member.slots > 0 && !isGone(member) && `${member.jobs} on ${counted(member.slots, "slot")}`;

/**
 * Links to the folded workers of each state.
 * @type {(members: Member[], options?: import("./address.js").Options) => HTMLElement | false}
 */
function goneLinks(members, options) {
  const links = tally(members.filter(isFolded), stateOf).map(([state, number]) =>
    link(`${count(number)} ${state}`, "nodes", "", { ...options, from: "", state }),
  );
  return links.length > 0 && html("div", { class: "footer" }, html("small", {}, "Workers not shown:"), ...links);
}

/** @param {Context} context */
export function nodesCard({ status }) {
  const contents = loaded(watchMembers(status.members > 100 ? RARELY : OFTEN), (members) => {
    const present = sorted(members.filter((member) => !isFolded(member)));
    return [
      table(
        ["Node|name", "|text", "Role|wide", "CPU|wide", "Jobs"],
        present
          .slice(0, CARD_ROWS)
          .map((one) => [
            one.node,
            nodeLink(one.node, one.name),
            nodeBadges(one, status),
            one.role,
            cpuMeter(one),
            slotsOf(one),
          ]),
        "No node is known.",
      ),
      present.length > CARD_ROWS && footer({}, `${CARD_ROWS} of ${count(present.length)}`, null),
      goneLinks(members),
    ];
  });
  return card("Nodes", [actions(link("All nodes", "nodes"))], contents);
}

/** @type {(members: Member[], status: Status) => HTMLElement} */
const nodeTable = (members, status) =>
  table(
    [
      ...["Node|name", "|text", "Role|wide", "CPU|wide", "Memory|wide", "GPUs|wide"],
      ...["Jobs", "Done|number wide", "Version|wide"],
    ],
    members.map((member) => {
      const [report, trouble] = [loadOf(member), troubleOf(member)];
      return [
        member.node,
        nodeLink(member.node, member.name),
        [...nodeBadges(member, status), trouble && html("small", { class: "error" }, trouble)],
        joined(member.role, member.zone),
        cpuMeter(member),
        report && memoryMeter(report.load),
        report?.devices.flatMap((gpu) => [
          gpu.busy_percent === null
            ? details(gpu.model)
            : meter(`${gpu.busy_percent}% ${gpu.model}`, gpu.busy_percent, 100),
          details(gpuWork(gpu)),
        ]),
        slotsOf(member),
        member.work && count(member.work.done),
        member.version,
      ];
    }),
    "No node matches.",
  );

/** @param {Context} context */
export function nodesView({ status, options }) {
  const source = watchMembers(OFTEN);
  /** @type {Record<string, (member: Member) => string>} */
  const readers = {
    state: stateOf,
    role: ({ role }) => role ?? "",
    zone: ({ zone }) => zone ?? "",
    version: ({ version }) => version ?? "",
  };
  const menus = Object.entries(readers).map(([name, read]) => filter(name, options, tally(source.answer ?? [], read)));
  const list = loaded(source, (members) => {
    const matching = members.filter(
      (member) =>
        Object.entries(readers).every(([name, read]) => meets(options[name], read(member))) &&
        isFound(options, [member.name, member.address, member.zone, ...member.labels], member.node),
    );
    const isAsked = options.state || options.search?.trim();
    const shown = sorted(isAsked ? matching : matching.filter((member) => !isFolded(member)));
    return [...paged(shown, options, (page) => nodeTable(page, status)), !isAsked && goneLinks(matching, options)];
  });
  const summary = details(`${count(status.members_up)} of ${count(status.members)} up`, counted(status.slots, "slot"));
  return [titleCard("Nodes", [summary], filters(options, "Name, address or label", ...menus), list)];
}
