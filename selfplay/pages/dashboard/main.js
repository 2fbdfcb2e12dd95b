// Keeps the dashboard current. Events say when to read the state again; a query that fails keeps its last answer.

/** @import { Caller } from "../sign-in.js" */
/** @import { Cluster } from "./types" */
import { ApiError, call, retryDelay, sleep } from "../api.js";
import { byId, html, messageOf, render } from "../dom.js";
import { signIn } from "../sign-in.js";
import { followEvents } from "./events.js";
import { healthOf, healthSection } from "./health.js";
import { queueSection, runningSection } from "./jobs.js";
import { learningSections } from "./learning.js";
import { nodesSection } from "./nodes.js";

/** Load, gossip and problems are not in the log, so no event announces their changes. */
const POLL_MS = 5000;
/** Keeps all queries together under 60 requests a minute, once the key has reached its rate limit. */
const RATE_LIMITED_PAUSE_MS = 10_000;
const OTHER_NODES_SHOWN = 4;

/**
 * Each query's path and the least time between two reads. Only the status needs a quorum's confirmation.
 * @type {Record<keyof Cluster, {path: string, pauseMs: number}>}
 */
const QUERIES = {
  status: { path: "v1/status", pauseMs: 1000 },
  members: { path: "v1/members?read=stale", pauseMs: 1000 },
  running: { path: "v1/jobs?read=stale&state=leased&limit=500", pauseMs: 1000 },
  ready: { path: "v1/jobs?read=stale&state=ready&limit=20", pauseMs: 1000 },
  waiting: { path: "v1/jobs?read=stale&state=waiting&limit=20", pauseMs: 3000 },
  delayed: { path: "v1/jobs?read=stale&state=delayed&limit=20", pauseMs: 3000 },
  candidates: { path: "v1/models?read=stale&state=candidate", pauseMs: 3000 },
  curves: { path: "v1/curves", pauseMs: 5000 },
};
/** @type {Record<string, string>} */
const CONNECTION = { live: "Live", unavailable: "Waiting", closed: "Offline" };

/** @type {Cluster} */
const cluster = {};
/** @type {Map<string, unknown>} The error of each query whose last read failed. */
const failures = new Map();
const changes = new EventTarget();
let following = new AbortController();
let frame = 0;
let leastPauseMs = 0;

function announceChange() {
  if (!document.hidden) changes.dispatchEvent(new Event("change"));
}

/** Browsers allow only six connections to a host, so a hidden tab gives up its stream. */
function followWhileVisible() {
  following.abort();
  following = new AbortController();
  if (document.hidden) return;
  followEvents((name) => {
    if (name in CONNECTION) render(byId("connection"), CONNECTION[name]);
    announceChange();
  }, following.signal);
}

/** @type {(name: string, query: {path: string, pauseMs: number}, caller: Caller) => Promise<void>} */
async function keepCurrent(name, { path, pauseMs }, caller) {
  for (;;) {
    const changed = new Promise((resolve) => changes.addEventListener("change", resolve, { once: true }));
    try {
      Object.assign(cluster, { [name]: (await call(path)).answer });
      failures.delete(name);
    } catch (error) {
      failures.set(name, error);
      if (error instanceof ApiError && error.status === 429) leastPauseMs = RATE_LIMITED_PAUSE_MS;
    }
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(() => show(caller));
    await Promise.all([changed, sleep(Math.max(pauseMs, leastPauseMs, retryDelay(failures.get(name))))]);
  }
}

/** Returns links to the other nodes' dashboards, if this one was reached at the address that the cluster knows. */
function otherDashboards() {
  const members = cluster.members ?? [];
  if (!members.some(({ http }) => http === location.host)) return [];
  return members
    .filter(({ http, state }) => http && http !== location.host && state === "up")
    .slice(0, OTHER_NODES_SHOWN)
    .map(({ http, name }) => html("a", { href: `http://${http}/` }, `Open ${name}`));
}

function failureNotice() {
  if (!failures.size) return [];
  const error = failures.get("status") ?? [...failures.values()][0];
  const isUnreachable = error instanceof ApiError && error.status === 0;
  const outdated = failures.has("status") ? "" : ` Not up to date: ${[...failures.keys()].join(", ")}.`;
  return [`${messageOf(error)}.${outdated}`, ...(isUnreachable ? otherDashboards() : [])];
}

/** @param {Caller} caller */
function show(caller) {
  render(byId("notice"), ...failureNotice());
  if (!cluster.status) return;
  const isCurrent = !failures.has("status");
  document.title = `${healthOf(cluster.status, isCurrent).title} · riftmesh`;
  render(byId("health"), ...healthSection(cluster.status, isCurrent));
  render(byId("nodes"), ...nodesSection(cluster, caller));
  render(byId("queue"), ...queueSection(cluster, caller));
  render(byId("running"), ...runningSection(cluster, caller));
  render(byId("learning"), ...learningSections(cluster, caller));
  byId("main").hidden = false;
}

const caller = await signIn("read");
if (caller) {
  for (const [name, query] of Object.entries(QUERIES)) keepCurrent(name, query, caller);
  setInterval(announceChange, POLL_MS);
  document.onvisibilitychange = followWhileVisible;
  followWhileVisible();
}
