// Keeps the answers that the open view uses current, and asks for nothing else.
//
// Every query is polled. Its pause grows with the time that its answers take, so that a tab puts about the same load on
// the voter of a large or busy cluster as on that of a small one.

/** @import { Status } from "./types" */
import { ApiError, call, sleep } from "../api.js";
import { Freshness } from "../freshness.js";

/**
 * @template T
 * @typedef {object} Source
 * @property {T} [answer] the latest answer, which outlasts a failure
 * @property {string} [from] the name of the node that gave it
 * @property {unknown} [error] the reason why the latest read failed
 * @property {string} [trouble] the reason why the answer is out of date or late, as a sentence
 * @property {number} [ageMs] the time since the answer came
 * @property {boolean} [isOld] true if the answer is out of date, or has waited long because the query is costly
 */

/**
 * @template T
 * @typedef {(previous: T | undefined) => Promise<{answer: T, name: string, mode: string}>} Read
 */

/** The least pauses: for what changes by the second, for the rest, and for what is costly. */
export const [OFTEN, SOMETIMES, RARELY] = [2000, 5000, 20_000];
/** The pause for what does not change. */
export const HOURLY = 3_600_000;
/** An answer that takes twice as long doubles its pause, and so on up to a limit. */
const USUAL_ANSWER_MS = 10;
const STRETCH_MAX = 8;
/** An answer whose pause has grown by more than this shows its age. */
const UNMARKED_DELAY_MS = 10_000;
/** The quickest of this many answers counts, because a busy moment of the browser says nothing about the voter. */
const ANSWERS_TIMED = 3;
/** Keeps the queries of any view under 60 a minute, once the key has reached its rate limit. */
const RATE_LIMITED_PAUSE_MS = 10_000;
/** The time for which a tab that comes back into view shows what it has without a remark. */
const RETURN_GRACE_MS = 1000;
const STATUS = "v1/status";

/**
 * @typedef {object} Polled
 * @property {unknown} [answer]
 * @property {string} [from]
 * @property {Freshness} freshness
 * @property {number} pauseMs
 * @property {boolean} isUsed
 * @property {number} [waitsMs]
 * @property {() => void} [wake]
 */

/** @type {Map<string, Polled>} */
const sources = new Map();
let leastPauseMs = 0;
/** The quickest answer to any query, which is mostly the way there and back. */
let roundTripMs = Infinity;
let onChange = () => {};

/**
 * Returns what is known of a query, and polls it for as long as each drawing asks for it.
 * @template T
 * @param {string} path
 * @param {number} pauseMs
 * @param {Read<T>} read a way to ask other than a plain GET; `path` then only tells the query from others
 * @returns {Source<T>}
 */
export function watch(path, pauseMs, read = () => call(path)) {
  const known = sources.get(path);
  if (known) Object.assign(known, { pauseMs: known.isUsed ? Math.min(pauseMs, known.pauseMs) : pauseMs, isUsed: true });
  else poll(path, pauseMs, read);
  const { answer, from, freshness } = /** @type {Polled} */ (sources.get(path));
  const { error, trouble, ageMs } = freshness;
  const isOld = Boolean(outage() || trouble) || ageMs > pauseMs + UNMARKED_DELAY_MS;
  return { answer: /** @type {T} */ (answer), from, error, trouble: outage() || trouble, ageMs, isOld };
}

/** @type {() => Source<Status>} */
export const watchStatus = () => watch(STATUS, OFTEN);

/** Says why the node does not answer, or is empty. The status tells that for the queries that are seldom asked. */
export function outage() {
  const { error, trouble = "" } = sources.get(STATUS)?.freshness ?? {};
  return !error || (error instanceof ApiError && error.isLost) ? trouble : "";
}

/** @type {(source: Source<unknown>, ...statuses: number[]) => boolean} */
export const isRefused = ({ error }, ...statuses) =>
  error instanceof ApiError && Boolean(error.code) && statuses.includes(error.status);

/** @param {number[]} timesMs */
function stretch(timesMs) {
  // The first answer competes with the loading of the page.
  const workMs = timesMs.length > 1 ? Math.min(...timesMs) - roundTripMs : 0;
  return Math.min(STRETCH_MAX, Math.max(1, workMs / USUAL_ANSWER_MS));
}

/** @type {<T>(path: string, pauseMs: number, read: Read<T>) => Promise<void>} */
async function poll(path, pauseMs, read) {
  const freshness = new Freshness(() => onChange());
  /** @type {Polled} */
  const source = { pauseMs, isUsed: true, freshness };
  sources.set(path, source);
  freshness.expect(0);
  /** @type {number[]} */
  let timesMs = [];
  /** @type {Parameters<typeof read>[0]} */
  let latest;
  while (sources.get(path) === source) {
    // An order that is given during a read must still lead to another.
    const woken = new Promise((resolve) => Object.assign(source, { wake: resolve, waitsMs: 0 }));
    let usualMs = source.pauseMs;
    try {
      const asked = performance.now();
      const { answer, name, mode } = await freshness.attempt(() => read(latest));
      const tookMs = performance.now() - asked;
      [latest, source.answer, source.from, usualMs] = [answer, answer, name, source.pauseMs];
      roundTripMs = Math.min(roundTripMs, tookMs);
      const hasWaitedForQuorum = mode === "stale" && !path.includes("read=stale");
      if (!hasWaitedForQuorum) timesMs = [...timesMs, tookMs].slice(-ANSWERS_TIMED);
    } catch (error) {
      usualMs = error instanceof ApiError && error.isPassing ? 0 : Math.min(usualMs, RARELY);
      if (error instanceof ApiError && error.status === 429) leastPauseMs = RATE_LIMITED_PAUSE_MS;
    }
    const pause = Math.max(usualMs * stretch(timesMs), leastPauseMs, freshness.error ? freshness.retryMs : 0);
    // Only an answer has an age to count.
    if (latest === undefined) freshness.stop();
    else freshness.expect(pause);
    source.waitsMs = source.pauseMs;
    await Promise.race([woken, sleep(pause)]);
    while (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
      freshness.expect(0, RETURN_GRACE_MS);
    }
  }
  freshness.stop();
}

/** Reads everything again now. */
export function refresh() {
  for (const { wake } of sources.values()) wake?.();
}

/**
 * Calls `draw` now, after each answer, and whenever the returned function is called.
 * @param {() => void} draw
 */
export function keepDrawn(draw) {
  let frame = 0;
  const drawNow = () => {
    cancelAnimationFrame(frame);
    frame = 0;
    for (const source of sources.values()) source.isUsed = false;
    draw();
    for (const [path, { isUsed, pauseMs, waitsMs = 0, wake }] of sources) {
      if (!isUsed) sources.delete(path);
      // A view that follows a query closely does not sit out the long pause of the view before it.
      else if (pauseMs < waitsMs) wake?.();
    }
  };
  onChange = () => {
    frame ||= requestAnimationFrame(drawNow);
  };
  drawNow();
  return drawNow;
}
