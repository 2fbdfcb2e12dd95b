// The queue and the running jobs.

/** @import { Caller } from "../sign-in.js" */
/** @import { Cluster, Job } from "./types" */
import { capitalize, html } from "../dom.js";
import { cancelButton } from "./actions.js";
import { count, details, heading, meter, row, rows } from "./format.js";

/** @param {Job} job */
export const holderOf = ({ state }) => (typeof state === "string" ? undefined : state.leased?.node);

/** @param {Job} job */
export const kindOf = ({ spec }) => (spec.kind === "selfplay" ? "Self-play" : capitalize(spec.kind));

/** @param {Job} job */
const operatorLabels = ({ terms }) => terms.labels.filter((label) => !label.startsWith("riftmesh."));

/** @type {(job: Job, place: string | undefined) => HTMLElement[]} */
const describe = (job, place) => [
  html("span", { title: job.spec.unique_key }, `${kindOf(job)} ${job.spec.configuration}`),
  details(job.id, place, job.terms.tenant, ...operatorLabels(job), job.note),
];

/**
 * @param {Cluster} cluster
 * @param {Caller} caller
 */
export function queueSection({ status, ready = [], waiting = [], delayed = [] }, caller) {
  const items = Object.entries({ ready, waiting, delayed }).flatMap(([state, jobs]) =>
    jobs.map((job) =>
      row(job.id, describe(job, state), [details(`priority ${job.spec.priority}`)], [cancelButton(caller, job)]),
    ),
  );
  const jobs = status?.jobs;
  const counts =
    jobs && details(`${count(jobs.ready)} ready`, `${count(jobs.waiting)} waiting`, `${count(jobs.dead)} dead`);
  return [heading("Queue", counts), rows(items, "No job is waiting.")];
}

/**
 * @param {Cluster} cluster
 * @param {Caller} caller
 */
export function runningSection({ running = [], members = [] }, caller) {
  const items = running.map((job) => {
    const [done, total] = job.progress;
    const node = members.find((member) => member.node === holderOf(job));
    const progress = meter(total ? `${count(done)} of ${count(total)}` : "started", done, total);
    return row(job.id, describe(job, node && `on ${node.name}`), [progress], [cancelButton(caller, job)]);
  });
  return [heading("Running"), rows(items, "No job is running.")];
}
