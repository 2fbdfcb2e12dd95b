// Calls the API of the server that the page came from.

const TIMEOUT_MS = 30_000;
const KEY_ITEM = "riftmesh-key";
/** The start of the key that a node makes for its owner. It ends when the node does. */
const OWNER_KEY = "rmk_0000000000000000_";

export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status the HTTP status, or 0 if there was no response
   * @param {number} retryMs the wait that the server asked for, or 0
   */
  constructor(message, status, retryMs = 0) {
    super(message);
    this.status = status;
    this.retryMs = retryMs;
  }
}

/** The visitor's key, which is kept only for this tab. */
export const storedKey = {
  get: () => sessionStorage.getItem(KEY_ITEM),
  /** @param {string} key */
  set: (key) => sessionStorage.setItem(KEY_ITEM, key),
  clear: () => sessionStorage.removeItem(KEY_ITEM),
};

/**
 * Sends a GET, or a POST if there is a body. Throws an `ApiError` unless it succeeds.
 * @param {string} path relative, so that the pages also work under a proxy's prefix
 * @param {{body?: object, accept?: string, key?: string | null, signal?: AbortSignal}} options
 * @returns {Promise<Response>}
 */
export async function send(path, { body, accept = "application/json", key = storedKey.get(), signal }) {
  const response = await fetch(path, {
    method: body ? "POST" : "GET",
    body: body && JSON.stringify(body),
    headers: {
      Accept: accept,
      ...(body && { "Content-Type": "application/json" }),
      ...(key && { Authorization: `Bearer ${key}` }),
    },
    signal: signal ?? AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => {
    throw new ApiError(`no answer from ${location.host}`, 0);
  });
  if (response.ok) return response;
  if (response.status === 401 && key?.startsWith(OWNER_KEY) && key === storedKey.get()) {
    // The node has restarted. A game goes on without a key.
    storedKey.clear();
    dispatchEvent(new Event("keyended"));
    return send(path, { body, accept, signal });
  }
  const isJson = response.headers.get("Content-Type")?.startsWith("application/json");
  const message = isJson ? (await response.json()).error.message : await response.text();
  const retryMs = 1000 * Number(response.headers.get("Retry-After"));
  throw new ApiError(message || `HTTP status ${response.status}`, response.status, retryMs);
}

/**
 * Like `send`, but returns the parsed JSON.
 * @param {string} path
 * @param {object} [body]
 */
export const call = async (path, body) => (await send(path, { body })).json();

/** @param {unknown} error */
export const retryDelay = (error) => (error instanceof ApiError && error.retryMs) || 0;

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
