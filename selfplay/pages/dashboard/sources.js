// Keeps the answers that the open view uses current, and asks for nothing else.
//
// Every query is polled. The pause after an answer grows with its size, and so with the work that it took, which bounds
// the load that one tab puts on a voter however large and busy the cluster is.

import { ApiError, retryDelay, send } from "../api.js";

/**
 * @template T
 * @typedef {object} Source
 * @property {T} [answer] the latest answer, which outlasts a failure
 * @property {string} [from] the name of the node that gave it
 * @property {unknown} [error] the reason why the latest read failed
 */

/** The least pauses: for what changes by the second, for the rest, and for what costs much more than its size says. */
export const [OFTEN, SOMETIMES, RARELY] = [2000, 5000, 20_000];
const BYTES_PER_PAUSED_MS = 100;
const PAUSE_MAX_MS = 60_000;
/** Keeps the queries of any view under 60 a minute, once the key has reached its rate limit. */
const RATE_LIMITED_PAUSE_MS = 10_000;

/** @typedef {Source<unknown> & {pauseMs: number, isUsed: boolean, waitsMs?: number, wake?: () => void}} Polled */

/** @type {Map<string, Polled>} */
const sources = new Map();
let leastPauseMs = 0;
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

/** @type {(path: string, pauseMs: number) => Promise<void>} */
async function poll(path, pauseMs) {
  /** @type {Polled} */
  const source = { pauseMs, isUsed: true };
  sources.set(path, source);
  while (sources.get(path) === source) {
    let bytes = 0;
    // An order that is given during a read must still lead to another.
    const woken = new Promise((resolve) => Object.assign(source, { wake: resolve, waitsMs: 0 }));
    try {
      const text = await (await send(path, {})).text();
      const { answer, name } = JSON.parse(text);
      Object.assign(source, { answer, from: name, error: undefined });
      bytes = text.length;
    } catch (error) {
      source.error = error;
      if (error instanceof ApiError && error.status === 429) leastPauseMs = RATE_LIMITED_PAUSE_MS;
    }
    onChange();
    const forSize = Math.min(PAUSE_MAX_MS, bytes / BYTES_PER_PAUSED_MS);
    const pause = Math.max(source.pauseMs, forSize, leastPauseMs, retryDelay(source.error));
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
