// Keeps the answers that the open view uses current, and asks for nothing else.
//
// Every query is polled. Its pause grows with the time that its answers take, so that a tab puts about the same load on
// the voter of a large or busy cluster as on that of a small one.

import { ApiError, call, retryDelay } from "../api.js";

/**
 * @template T
 * @typedef {object} Source
 * @property {T} [answer] the latest answer, which outlasts a failure
 * @property {string} [from] the name of the node that gave it
 * @property {unknown} [error] the reason why the latest read failed
 */

/** The least pauses: for what changes by the second, for the rest, and for what is costly. */
export const [OFTEN, SOMETIMES, RARELY] = [2000, 5000, 20_000];
/** The pause for what does not change. */
export const HOURLY = 3_600_000;
/** An answer that takes twice as long doubles its pause, and so on up to a limit. */
const USUAL_ANSWER_MS = 10;
const STRETCH_MAX = 8;
/** The quickest of this many answers counts, because a busy moment of the browser says nothing about the voter. */
const ANSWERS_TIMED = 3;
/** Keeps the queries of any view under 60 a minute, once the key has reached its rate limit. */
const RATE_LIMITED_PAUSE_MS = 10_000;

/** @typedef {Source<unknown> & {pauseMs: number, isUsed: boolean, waitsMs?: number, wake?: () => void}} Polled */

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
 * @returns {Source<T>}
 */
export function watch(path, pauseMs) {
  const known = sources.get(path);
  if (known) Object.assign(known, { pauseMs: known.isUsed ? Math.min(pauseMs, known.pauseMs) : pauseMs, isUsed: true });
  else poll(path, pauseMs);
  return /** @type {Source<T>} */ (sources.get(path));
}

/** @param {number[]} timesMs */
function stretch(timesMs) {
  // The first answer competes with the loading of the page.
  const workMs = timesMs.length > 1 ? Math.min(...timesMs) - roundTripMs : 0;
  return Math.min(STRETCH_MAX, Math.max(1, workMs / USUAL_ANSWER_MS));
}

/** @type {(path: string, pauseMs: number) => Promise<void>} */
async function poll(path, pauseMs) {
  /** @type {Polled} */
  const source = { pauseMs, isUsed: true };
  sources.set(path, source);
  /** @type {number[]} */
  let timesMs = [];
  while (sources.get(path) === source) {
    // An order that is given during a read must still lead to another.
    const woken = new Promise((resolve) => Object.assign(source, { wake: resolve, waitsMs: 0 }));
    try {
      const asked = performance.now();
      const { answer, name, mode } = await call(path);
      const tookMs = performance.now() - asked;
      Object.assign(source, { answer, from: name, error: undefined });
      roundTripMs = Math.min(roundTripMs, tookMs);
      const hasWaitedForQuorum = mode === "stale" && !path.includes("read=stale");
      if (!hasWaitedForQuorum) timesMs = [...timesMs, tookMs].slice(-ANSWERS_TIMED);
    } catch (error) {
      source.error = error;
      if (error instanceof ApiError && error.status === 429) leastPauseMs = RATE_LIMITED_PAUSE_MS;
    }
    onChange();
    const usualMs = source.error ? Math.min(source.pauseMs, RARELY) : source.pauseMs;
    const pause = Math.max(usualMs * stretch(timesMs), leastPauseMs, retryDelay(source.error));
    source.waitsMs = source.pauseMs;
    await Promise.race([woken, new Promise((resolve) => setTimeout(resolve, pause))]);
    while (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
  }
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
