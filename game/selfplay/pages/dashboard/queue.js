// Reads lists and counts of jobs. Built-in jobs come from any node. Users' tasks need a key that may see them, and a
// voter with a quorum.

/** @import { Caller } from "../sign-in.js" */
/** @import { Options } from "./address.js" */
/** @import { Read, Source } from "./sources.js" */
/** @import { AnyJob, Group, History, Queue, TaskCounts } from "./types" */
import { ApiError, call } from "../api.js";
import { queryString } from "./address.js";
import { OFTEN, RARELY, SOMETIMES, watch } from "./sources.js";
import { stateWord, summaryOf } from "./summary.js";

export const WITH_TASKS = { Prefer: "tasks" };

/** @param {Caller} caller */
export const seesTasks = ({ scope, tenant }) => scope === "admin" || scope === "submit" || tenant !== null;

/** @param {Caller} caller */
function hiddenByKey(caller) {
  if (caller.scope === "admin") return "";
  if (!seesTasks(caller)) return "Users' tasks are left out: only a key of their tenant sees them.";
  return `Of users' tasks, this key sees only those of ${caller.tenant || "the default tenant"}.`;
}

/**
 * Asks for a list with tasks, and for one without if the node cannot give that. `omission` says what is left out.
 * @template T
 * @param {Caller} caller
 * @param {string} path
 * @param {number} pauseMs
 * @returns {Source<T> & {omission: string}}
 */
function watchWithTasks(caller, path, pauseMs) {
  /** @type {Read<{list: T, refusal?: string}>} */
  const read = async (previous) => {
    try {
      const envelope = await call(path, undefined, WITH_TASKS);
      return { ...envelope, answer: { list: envelope.answer } };
    } catch (error) {
      // An old list with its age is more use than a new one from which the tasks have vanished.
      const hadTasks = previous && !previous.refusal;
      if (hadTasks || !(error instanceof ApiError && error.code === "unavailable")) throw error;
      const envelope = await call(path);
      return { ...envelope, answer: { list: envelope.answer, refusal: error.message } };
    }
  };
  const { answer, ...rest } = watch(path, pauseMs, read);
  const omission = answer?.refusal ? `Users' tasks are left out: ${answer.refusal}.` : hiddenByKey(caller);
  return { ...rest, answer: answer?.list, omission };
}

/**
 * Returns one page of the queue or of the history, with the cursor of the next.
 * @type {(caller: Caller, options: Options, rows: number) => Source<History> & {omission: string}}
 */
export function watchJobs(caller, { state, kind, configuration, task, tenant, node, from, source }, rows) {
  const [filters, limit] = [{ read: "stale", state, kind, configuration, tenant, node }, String(rows)];
  if (source) return watchWithTasks(caller, `v1/history${queryString({ ...filters, from, limit })}`, RARELY);
  // Tenants and nodes have no index, so the voter may look at every built-in job too.
  const pauseMs = tenant || (node && !state) ? RARELY : OFTEN;
  if (task) {
    const path = `v1/tasks${queryString({ task, state, tenant, node, before: from, limit })}`;
    return { ...watch(path, pauseMs), omission: hiddenByKey(caller) };
  }
  const list = watchWithTasks(caller, `v1/jobs${queryString({ ...filters, before: from, limit })}`, pauseMs);
  const jobs = /** @type {AnyJob[] | undefined} */ (list.answer);
  const last = jobs?.[rows - 1];
  return { ...list, answer: jobs && { jobs, next: last ? summaryOf(last).cursor : null } };
}

/** @type {() => Source<Queue>} */
export const watchQueue = () => watch("v1/queue?read=stale", SOMETIMES);

/**
 * Counts the jobs that the lists show. `groups` is missing until all counts that this node can give are there.
 * `sources` has the answers that they are made of.
 * @type {() => {groups?: Group[], tenants: string[], hasTasks: boolean, lastDead?: string | null,
 *   sources: Source<unknown>[]}}
 */
export function watchCounts() {
  /** @type {[Source<Queue>, Source<TaskCounts>]} */
  const sources = [watchQueue(), watch("v1/tasks/counts", SOMETIMES)];
  const [{ answer: queue }, { answer: tasks, error }] = sources;
  const counts = queue && (tasks || error) ? [...queue.counts, ...(tasks?.counts ?? [])] : undefined;
  const tenants = [...(queue?.tenants ?? []).map(({ tenant }) => tenant), ...(tasks?.tenants ?? [])];
  return {
    groups: counts?.map(({ phase, ...group }) => ({ ...group, state: stateWord(phase) })),
    tenants: [...new Set(tenants)].filter(Boolean).sort(),
    hasTasks: !error,
    lastDead: tasks?.last_dead,
    sources,
  };
}

/** @param {Group[]} groups */
export const jobsIn = (groups) => groups.reduce((sum, { jobs }) => sum + jobs, 0);
