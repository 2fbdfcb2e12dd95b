// Calls the API of the server that the page came from.

import { isUnstored, recall, remember } from "./memory.js";

const TIMEOUT_MS = 30_000;
const [KEY_ITEM, ENDING_ITEM] = ["riftmesh-key", "riftmesh-key-ended"];

export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status the HTTP status, or 0 if there was no response
   * @param {string} code the API's name for the error, which is empty if the API itself did not answer
   * @param {number} retryMs the wait that the server asked for, or 0
   */
  constructor(message, status, code = "", retryMs = 0) {
    super(message);
    this.status = status;
    this.code = code;
    this.retryMs = retryMs;
  }

  /** True if the request or its answer got lost on the way. */
  get isLost() {
    return !this.code && (this.status === 0 || this.status >= 500);
  }

  /** True if the same request may succeed later. */
  get isPassing() {
    return this.isLost || [408, 429, 503, 504].includes(this.status);
  }

  /** True if the server may have done what it was asked to. */
  get isOutcomeUnknown() {
    return this.isLost || ["outcome-unknown", "forgotten"].includes(this.code);
  }
}

/** The visitor's key, which is kept only for this tab. */
export const storedKey = {
  get: () => recall("sessionStorage", KEY_ITEM),
  /** @param {string} key */
  set(key) {
    this.clear();
    remember("sessionStorage", KEY_ITEM, key);
  },
  clear() {
    for (const item of [KEY_ITEM, ENDING_ITEM]) remember("sessionStorage", item, null);
  },
  survivesReload: () => !isUnstored(KEY_ITEM),
  /** Returns the server's reason if it has refused the last key. */
  ending: () => recall("sessionStorage", ENDING_ITEM),
};

/** @returns {never} */
export function throwNoAnswer() {
  throw new ApiError(`No answer from ${location.host}`, 0);
}

/**
 * Anything but the API's own form of an error is a page of a proxy, which is not for showing.
 * @param {Response} response
 */
async function errorOf(response) {
  const { status, headers } = response;
  const retryMs = 1000 * Number(headers.get("Retry-After")) || 0;
  const error = (await response.json().catch(() => null))?.error;
  if (typeof error?.code === "string") return new ApiError(error.message, status, error.code, retryMs);
  const what = status >= 500 ? "gets no answer from the server" : "did not pass the request on";
  return new ApiError(`The proxy at ${location.host} ${what} (status ${status})`, status, "", retryMs);
}

/**
 * Sends a GET, or a POST if there is a body. Throws an `ApiError` unless it succeeds.
 * @param {string} path relative, so that the pages also work under a proxy's prefix
 * @param {{body?: object, headers?: Record<string, string>, key?: string | null, signal?: AbortSignal}} options
 * @returns {Promise<Response>}
 */
export async function send(path, { body, headers, key = storedKey.get(), signal }) {
  const response = await fetch(path, {
    method: body ? "POST" : "GET",
    body: body && JSON.stringify(body),
    headers: {
      // This selects the form of errors. Files come as they are.
      Accept: "application/json",
      ...headers,
      ...(body && { "Content-Type": "application/json" }),
      ...(key && { Authorization: `Bearer ${key}` }),
    },
    signal: signal ?? AbortSignal.timeout(TIMEOUT_MS),
  }).catch(throwNoAnswer);
  if (response.ok) return response;
  const error = await errorOf(response);
  if (error.status !== 401 || !error.code || !key || key !== storedKey.get()) throw error;
  // The key was revoked, has expired, or was the owner's of a node that has restarted. A game may go on without one.
  storedKey.clear();
  remember("sessionStorage", ENDING_ITEM, error.message);
  dispatchEvent(new Event("keyended"));
  return send(path, { body, headers, signal });
}

/**
 * Like `send`, but returns the parsed JSON.
 * @param {string} path
 * @param {object} [body]
 * @param {Record<string, string>} [headers]
 */
export const call = async (path, body, headers) => (await send(path, { body, headers })).json().catch(throwNoAnswer);

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
