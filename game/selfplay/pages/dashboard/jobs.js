// The list of jobs. The voter filters it and cuts it into pages, because it may have 250,000.

/** @import { Options } from "./address.js" */
/** @import { Source } from "./sources.js" */
/** @import { Context, History, Job, Queue } from "./types" */
import { capitalize, html } from "../dom.js";
import { clockTime, count } from "../format.js";
import { queryString } from "./address.js";
import { filter, filters, footer, isFound, meets, PAGE_ROWS, tally } from "./lists.js";
import { nodeLink, watchMembers } from "./nodes.js";
import { actions, badge, card, link, loaded, meter, muted, table, titleCard } from "./parts.js";
import { OFTEN, RARELY, SOMETIMES, watch } from "./sources.js";

/** The most jobs that one answer of the queue and of the archive holds. */
const [SEARCHED, SEARCHED_IN_ARCHIVE] = [1000, 200];
export const ENDED = ["done", "cancelled", "dead"];
/** @type {Record<string, string>} */
const TONES = { running: "active", done: "good", dead: "critical", failed: "critical", lost: "warning" };

/** @param {string} phase */
const stateWord = (phase) => (phase === "leased" ? "running" : phase);

/** @param {Job} job */
export const stateOf = ({ state }) => stateWord(typeof state === "string" ? state : Object.keys(state)[0]);

/** @param {string} state of a job or an attempt */
export const stateBadge = (state) => badge(TONES[state] ?? "note", state);

/** @param {Job} job */
export const workOf = ({ spec }) =>
  `${spec.kind === "selfplay" ? "Self-play" : capitalize(spec.kind)} ${spec.configuration}`;

/** @param {Job} job */
export const progressOf = ({ progress: [done, total] }) =>
  meter(total ? `${count(done)} of ${count(total)}` : "started", done, total);

/** @param {Job} job */
function holderLink({ state, attempts }) {
  const node = (typeof state === "object" && (state.leased ?? state.cancelling)?.node) || attempts?.at(-1)?.node;
  if (!node) return null;
  return nodeLink(node, watchMembers(RARELY).answer?.find((member) => member.node === node)?.name);
}

/** @param {Job} job */
const newsOf = (job) => (stateOf(job) === "running" ? progressOf(job) : html("span", { class: "clamped" }, job.note));

/** @param {Job[]} jobs */
const jobTable = (jobs) =>
  table(
    ["Job", "State", "Work|wide", "Tenant|name wide", "Node|name wide", "Progress or note|text", "Changed|number wide"],
    jobs.map((job) => [
      job.id,
      link(job.id, "job", job.id),
      stateBadge(stateOf(job)),
      workOf(job),
      job.terms.tenant,
      holderLink(job),
      [html("div", { class: "narrow" }, workOf(job)), newsOf(job)],
      clockTime(job.changed_date),
    ]),
    "No job matches.",
  );

/**
 * Returns a card with the first few jobs of a list.
 * @type {(title: string, options: Options, empty: string, total?: number) => HTMLElement}
 */
export function jobsCard(title, options, empty, total) {
  const rows = 6;
  /** @type {Source<Job[]>} */
  const source = watch(`v1/jobs${queryString({ ...options, read: "stale", limit: String(rows + 1) })}`, OFTEN);
  const contents = loaded(source, (jobs) => [
    table(
      ["Job", "Work|text", "Node|name wide", "Progress"],
      jobs
        .slice(0, rows)
        .map((job) => [job.id, link(job.id, "job", job.id), workOf(job), holderLink(job), newsOf(job)]),
      empty,
    ),
    jobs.length > rows && footer({}, `The newest ${rows}${total ? ` of ${count(total)}` : ""}`, null),
  ]);
  return card(title, [actions(link("All jobs", "jobs", "", { ...options, state: undefined }))], contents);
}

/**
 * Returns the menus, each with the counts under the other choices, and the number of jobs that match.
 * @type {(options: Options, queue: Queue | undefined) => {menus: (Node | null)[], total: number | undefined}}
 */
function menusOf(options, queue) {
  const groups = (queue?.counts ?? []).map((group) => ({ ...group, state: stateWord(group.phase) }));
  const names = /** @type {const} */ (["state", "kind", "configuration"]);
  const matching = (/** @type {string} */ except) =>
    groups.filter((group) => names.every((name) => name === except || meets(options[name], group[name])));
  // The queue counts neither by tenant or node, nor in the archive.
  const isCounted = queue && !options.tenant && !options.node && !options.source;
  const menus = names.map((name) => {
    if (name === "state" && options.source)
      return filter(
        name,
        options,
        ENDED.map((state) => [state]),
      );
    const counts = tally(
      isCounted ? matching(name) : groups,
      (group) => group[name],
      (group) => group.jobs,
    );
    return filter(name, options, isCounted ? counts : counts.map(([value]) => [value]));
  });
  const tenants = (queue?.tenants ?? []).filter(({ tenant }) => tenant);
  menus.push(
    filter(
      "tenant",
      options,
      tenants.map(({ tenant }) => [tenant]),
    ),
  );
  if (options.node) menus.push(filter("node", options, []));
  menus.push(filter("source", options, [["history", undefined, "Ended, with the archive"]], "Queued and recent"));
  return { menus, total: isCounted ? matching("").reduce((sum, { jobs }) => sum + jobs, 0) : undefined };
}

/**
 * Returns one page of the queue or of the history, with the cursor of the next.
 * @type {(options: Options) => Source<History>}
 */
function watchPage({ state, kind, configuration, tenant, node, search, from, source }) {
  const filters = { read: "stale", state, kind, configuration, tenant, node };
  if (source) {
    const limit = String(search ? SEARCHED_IN_ARCHIVE : PAGE_ROWS);
    return watch(`v1/history${queryString({ ...filters, from, limit })}`, RARELY);
  }
  const limit = search ? SEARCHED : PAGE_ROWS;
  // Tenants and nodes have no index, so the voter may look at every job.
  const pauseMs = tenant || node ? RARELY : OFTEN;
  /** @type {Source<Job[]>} */
  const { answer, ...rest } = watch(
    `v1/jobs${queryString({ ...filters, before: from, limit: String(limit) })}`,
    pauseMs,
  );
  return { ...rest, answer: answer && { jobs: answer, next: answer[limit - 1]?.id ?? null } };
}

/** @param {Context} context */
export function jobsView({ options }) {
  /** @type {Source<Queue>} */
  const queue = watch("v1/queue?read=stale", SOMETIMES);
  const { menus, total } = menusOf(options, queue.answer);
  const id = options.search?.trim().match(/^j\d+$/)?.[0];
  const list = loaded(watchPage(options), ({ jobs, next, broken }) => {
    const found = jobs.filter((job) =>
      isFound(options, job.id, workOf(job), job.note, job.spec.unique_key, job.terms.tenant, ...job.terms.labels),
    );
    // The history has no cursor for a place within its page, so that is shown whole.
    const shown = options.source ? found : found.slice(0, PAGE_ROWS);
    const isCut = shown.length < found.length;
    const hasMore = next && (options.from || total !== jobs.length);
    const read = total === undefined ? count(jobs.length) : `${count(jobs.length)} of ${count(total)}`;
    const summary = [
      options.search ? `${count(found.length)} found among ${read}` : read,
      isCut && `the first ${PAGE_ROWS} are shown`,
      hasMore && "older jobs follow",
    ];
    const cursor = isCut ? shown[PAGE_ROWS - 1].id : hasMore && next;
    return [
      jobTable(shown),
      broken && html("p", { class: "error" }, `The archive cannot be read further: ${broken}`),
      footer(options, summary.filter(Boolean).join("; "), cursor),
    ];
  });
  const slots = queue.answer && `${count(queue.answer.slots_used)} of ${count(queue.answer.slots)} slots in use`;
  const search = filters(options, "Id, key, label or error", ...menus);
  return [titleCard("Jobs", [html("small", {}, slots)], search, id && muted(link(`Open ${id}`, "job", id)), list)];
}
