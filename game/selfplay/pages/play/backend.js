// The only module through which the board reaches the rules and the engine.

/** @import { Analysis, Board, BoardRequest, Model, MoveRequest, Prediction } from "./types" */
import { ApiError, call } from "../api.js";
import { byId, render } from "../dom.js";
import { insist } from "../freshness.js";
import { signIn } from "../sign-in.js";

/** The time that a search may need before its answer is expected. The two highest levels may use the server's limit. */
const [SEARCH_MS, LONG_SEARCH_MS, LONG_SEARCH_LEVEL] = [2000, 20_000, 9];

/** @type {Map<symbol, string>} What is wrong with each request that is in trouble. */
const troubles = new Map();
let isSigningIn = false;

/** Returns true once the other functions may be called. Otherwise it says why in `#notice`. */
export const connect = async () => Boolean(await signIn("play"));

/** Asks for a key in place of one that no longer works, once for all the requests that it has failed. */
async function signInAgain() {
  if (isSigningIn || document.querySelector("dialog[open]")) return;
  isSigningIn = true;
  await connect();
  isSigningIn = false;
}

/**
 * Calls the API until it answers. No request changes anything on the server, so all are safe to repeat.
 * @type {(path: string, body?: object, usualMs?: number) => Promise<any>}
 */
async function ask(path, body, usualMs) {
  const id = Symbol();
  const report = (/** @type {string} */ trouble) => {
    if (trouble) troubles.set(id, trouble);
    else troubles.delete(id);
    render(byId("trouble"), troubles.values().next().value);
  };
  try {
    return await insist(() => call(path, body), report, { usualMs });
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) signInAgain();
    throw error;
  }
}

/** @type {() => Promise<{players: Model[]}>} */
export const fetchPlayers = () => ask("v1/players");

/** @type {(request: BoardRequest) => Promise<Board>} */
export const fetchBoard = (request) => ask("v1/board", request);

/** @type {(request: MoveRequest) => Promise<Analysis>} */
export const fetchMove = (request) =>
  ask("v1/move", request, (request.level ?? 0) < LONG_SEARCH_LEVEL ? SEARCH_MS : LONG_SEARCH_MS);

/** @type {(request: {positions: string[]}) => Promise<{predictions: Prediction[]}>} */
export const fetchPredictions = (request) => ask("v1/predict", request, SEARCH_MS);
