// Tells whether the answers to a request come in time, puts it into words if they do not, and repeats what failed.

import { ApiError, sleep } from "./api.js";
import { html } from "./dom.js";
import { duration } from "./format.js";

/** An answer is overdue this long after it was expected: two missed polls of the quickest kind. */
const GRACE_MS = 4000;
const TICK_MS = 1000;
/** The pause before a repetition doubles from the first to the last. */
const [FIRST_PAUSE_MS, LAST_PAUSE_MS] = [500, 4000];

/** Stands in the place of what has not arrived yet. */
export const loading = () => html("div", { class: "muted loading" }, "Loading…");

/**
 * Returns a failure as a sentence. A server's words keep their case, because they may begin with a node's name.
 * @param {unknown} error
 */
export function failureText(error) {
  const message = error instanceof Error ? error.message : String(error);
  return error instanceof ApiError && !error.code ? `${message}.` : `The request failed: ${message}.`;
}

/** The state of one request that is sent again and again. Times are the wall clock's, which goes on during sleep. */
export class Freshness {
  /** @type {unknown} The reason why the latest try failed. */
  error;
  #failures = 0;
  #answeredAt = Date.now();
  #overdueAt = Infinity;
  #timer = 0;
  #onChange;

  /** @param {() => void} onChange is called after each try, and each second while `trouble` says something */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  /** The time since the latest answer, or since the start if there was none. */
  get ageMs() {
    return Date.now() - this.#answeredAt;
  }

  /** Says why the latest answer may be out of date, or is empty. */
  get trouble() {
    if (this.error) return failureText(this.error);
    return Date.now() < this.#overdueAt ? "" : `No answer from ${location.host} for ${duration(this.ageMs)}.`;
  }

  /** The pause before a failed request is sent again. */
  get retryMs() {
    const asked = this.error instanceof ApiError ? this.error.retryMs : 0;
    return Math.max(asked, Math.min(LAST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** (this.#failures - 1)));
  }

  /** @param {number} ms the time within which the next answer should come */
  expect(ms) {
    this.#overdueAt = Date.now() + ms + GRACE_MS;
    this.#tick();
  }

  /**
   * Makes one try and records how it ended.
   * @template T
   * @param {() => Promise<T>} request
   */
  async attempt(request) {
    try {
      const answer = await request();
      [this.error, this.#failures, this.#answeredAt, this.#overdueAt] = [undefined, 0, Date.now(), Infinity];
      return answer;
    } catch (error) {
      [this.error, this.#failures] = [error, this.#failures + 1];
      throw error;
    } finally {
      this.#onChange();
    }
  }

  /** Ends the calls of `onChange` by the clock. */
  stop() {
    clearTimeout(this.#timer);
  }

  #tick() {
    this.stop();
    if (this.#overdueAt === Infinity) return;
    const tick = () => {
      this.#onChange();
      this.#tick();
    };
    this.#timer = setTimeout(tick, this.error ? TICK_MS : Math.max(TICK_MS, this.#overdueAt - Date.now()));
  }
}

/**
 * Sends a request until it is answered or refused for good, so it must be safe to repeat.
 * @template T
 * @param {() => Promise<T>} request
 * @param {(trouble: string) => void} report gets what to show meanwhile, and at the end an empty text
 * @param {{usualMs?: number, signal?: AbortSignal}} options `usualMs` is the time that the server may need, and
 *   `signal` ends the repetitions with the latest failure
 */
export async function insist(request, report, { usualMs = 0, signal } = {}) {
  const freshness = new Freshness(() => {
    const { trouble, error } = freshness;
    report(trouble && `${trouble} ${error ? "Trying again…" : "Still waiting…"}`);
  });
  freshness.expect(usualMs);
  try {
    for (;;) {
      try {
        return await freshness.attempt(request);
      } catch (error) {
        if (!(error instanceof ApiError && error.isPassing)) throw error;
        if (!signal?.aborted) await sleep(freshness.retryMs);
        if (signal?.aborted) throw error;
      }
    }
  } finally {
    freshness.stop();
    report("");
  }
}
