// The one list of built-in jobs, tasks and arrays. The voter filters it and cuts it into pages, because it may have
// 250,000.

/** @import { Caller } from "../sign-in.js" */
/** @import { Options } from "./address.js" */
/** @import { Context, Summary } from "./types" */
import { html } from "../dom.js";
import { clockTime, count } from "../format.js";
import { filter, filters, footer, isFound, meets, PAGE_ROWS, tally } from "./lists.js";
import { nodeLink, watchMembers } from "./nodes.js";
import { actions, ageMark, card, details, link, loaded, muted, table, titleCard } from "./parts.js";
import { jobsIn, watchCounts, watchJobs, watchQueue } from "./queue.js";
import { RARELY } from "./sources.js";
import { ENDED, KINDS, STATES, stateBadge, stateWord, summaryOf } from "./summary.js";

/** The most jobs that one answer of the queue and of the archive holds. */
const [SEARCHED, SEARCHED_IN_ARCHIVE] = [1000, 200];
const CARD_ROWS = 6;
const COUNTED = /** @type {const} */ (["state", "kind", "configuration", "task"]);

/** @param {Summary} job */
const holderLink = ({ node }) =>
  node && nodeLink(node.id, node.name ?? watchMembers(RARELY).answer?.find((member) => member.node === node.id)?.name);

/** @param {Summary} job */
const newsOf = ({ progress, note }) => progress ?? html("span", { class: "clamped" }, note);

/** @type {(jobs: Summary[], empty: string) => HTMLElement} */
const jobTable = (jobs, empty) =>
  table(
    [
      ...["Job", "State", "Work|name wide", "Tenant|name wide", "Node|name wide"],
      ...["Progress or note|text", "Changed|number wide"],
    ],
    jobs.map((job) => [
      job.id,
      link(job.id, "job", job.id),
      stateBadge(job.state),
      job.work,
      job.tenant,
      holderLink(job),
      [html("div", { class: "narrow" }, job.work), newsOf(job)],
      clockTime(job.changed),
    ]),
    empty,
  );

/** @type {(jobs: Summary[], empty: string) => HTMLElement} */
const runningTable = (jobs, empty) =>
  table(
    ["Job", "Work|text", "Node|name wide", "Progress"],
    jobs.map((job) => [job.id, link(job.id, "job", job.id), job.work, holderLink(job), newsOf(job)]),
    empty,
  );

/** @type {(title: string, caller: Caller, options: Options, draw: typeof jobTable, empty: string) => HTMLElement} */
function listCard(title, caller, options, draw, empty) {
  const source = watchJobs(caller, options, CARD_ROWS + 1);
  const contents = loaded(source, ({ jobs }) => [
    draw(jobs.slice(0, CARD_ROWS).map(summaryOf), source.omission ? "None is shown." : empty),
    jobs.length > CARD_ROWS && footer({}, `The newest ${CARD_ROWS}`, null),
    source.omission && details(source.omission),
  ]);
  return card(title, [actions(link("All jobs", "jobs", "", { node: options.node }))], contents);
}

/** @type {(caller: Caller, node?: string) => HTMLElement} */
export const runningCard = (caller, node) =>
  listCard(
    "Running",
    caller,
    { state: "running", node },
    runningTable,
    node ? "It runs no job." : "No job is running.",
  );

/** @param {Caller} caller */
export const newestJobsCard = (caller) => listCard("Jobs", caller, {}, jobTable, "The queue has no jobs.");

/**
 * Returns the menus, each with the counts under the other choices, and the number of jobs that match.
 * @type {(options: Options) => {menus: (Node | null)[], total: number | undefined, age?: Node | null}}
 */
function menusOf(options) {
  const { groups, tenants, sources } = watchCounts();
  const matching = (/** @type {string} */ except) =>
    (groups ?? []).filter((group) => COUNTED.every((name) => name === except || meets(options[name], group[name])));
  // The queue counts neither by tenant or node, nor in the archive.
  const isCounted = groups && !options.tenant && !options.node && !options.source;
  /** @type {(values: string[]) => [string][]} */
  const plain = (values) => values.map((value) => [value]);
  const menus = COUNTED.map((name) => {
    if (options.source && name === "state") return filter(name, options, plain(ENDED));
    if (options.source && name === "task") return filter(name, options, []);
    const counts = tally(
      isCounted ? matching(name) : (groups ?? []),
      (group) => group[name] ?? "",
      (group) => group.jobs,
    );
    return filter(name, options, isCounted ? counts : plain(counts.map(([value]) => value)));
  });
  menus.push(filter("tenant", options, plain(tenants)), filter("node", options, []));
  menus.push(filter("source", options, [["history", undefined, "Ended, with the archive"]], "Queued and recent"));
  return { menus, total: isCounted ? jobsIn(matching("")) : undefined, age: sources.map(ageMark).find(Boolean) };
}

/**
 * Says why no job can meet these filters, if that is so.
 * @param {Options} options
 */
function flawOf({ state, kind, configuration, task, source }) {
  if (state && !STATES.includes(state)) return `No job has the state "${state}". Choose one from the menu.`;
  if (kind && !Object.hasOwn(KINDS, kind)) return `No job is of the kind "${kind}". Choose one from the menu.`;
  if (task && (kind || configuration)) return "A task has neither a kind nor a configuration.";
  return task && source ? "The archive has no tasks. They are all among the queued and recent jobs." : "";
}

/** @type {(caller: Caller, options: Options, total: number | undefined) => ReturnType<typeof loaded>} */
function jobList(caller, options, total) {
  const searched = options.source ? SEARCHED_IN_ARCHIVE : SEARCHED;
  const source = watchJobs(caller, options, options.search ? searched : PAGE_ROWS);
  return loaded(source, ({ jobs, next, broken }) => {
    const found = jobs
      .map(summaryOf)
      .filter(({ id, work, note, tenant, keywords }) => isFound(options, [id, work, note, tenant, keywords]));
    // The history has no cursor for a place within its page, so that is shown whole.
    const shown = options.source ? found : found.slice(0, PAGE_ROWS);
    const isCut = shown.length < found.length;
    const hasMore = next && (options.from || total !== jobs.length);
    // The counts are read less often than the list.
    const isPart = total !== undefined && total >= jobs.length;
    const read = isPart ? `${count(jobs.length)} of ${count(total)}` : count(jobs.length);
    const summary = [
      options.search ? `${count(found.length)} found among ${read}` : read,
      isCut && `the first ${PAGE_ROWS} are shown`,
      hasMore && "older jobs follow",
    ];
    const cursor = isCut ? shown[PAGE_ROWS - 1].cursor : hasMore && next;
    return [
      jobTable(shown, "No job matches."),
      broken && html("p", { class: "error" }, `The archive cannot be read further: ${broken}`),
      (jobs.length > 0 || Boolean(next || options.from)) && footer(options, summary.filter(Boolean).join("; "), cursor),
      source.omission && details(source.omission),
    ];
  });
}

/** @param {Context} context */
export function jobsView({ caller, options: given }) {
  // The API takes two spellings of each of these.
  const options = { ...given, state: stateWord(given.state ?? ""), kind: given.kind?.replace("self-play", "selfplay") };
  const [{ menus, total, age }, flaw, queue] = [menusOf(options), flawOf(options), watchQueue().answer];
  const id = given.search?.trim().match(/^j\d+(\.\d+)?$/)?.[0];
  return [
    titleCard(
      "Jobs",
      [details(queue && `${count(queue.slots_used)} of ${count(queue.slots)} slots in use`)],
      age,
      filters(options, "Id, task, name, label or error", ...menus),
      id && muted(link(`Open ${id}`, "job", id)),
      flaw ? muted(flaw) : jobList(caller, options, total),
    ),
  ];
}
