// The only module through which the board reaches the rules and the engine.

/** @import { Analysis, Board, BoardRequest, Model, MoveRequest, Prediction } from "./types" */
import { call, retryDelay, sleep } from "../api.js";
import { signIn } from "../sign-in.js";

const RETRIES_MAX = 5;

/**
 * Calls the API, and retries while the server says that it is busy.
 * @param {string} path
 * @param {object} [body]
 */
async function callWithRetries(path, body) {
  for (let retries = 0; ; retries++) {
    try {
      return await call(path, body);
    } catch (error) {
      if (!retryDelay(error) || retries === RETRIES_MAX) throw error;
      await sleep(retryDelay(error));
    }
  }
}

/** Returns true once the other functions may be called. Otherwise it says why in `#notice`. */
export const connect = async () => Boolean(await signIn("play"));

/** @type {() => Promise<{players: Model[]}>} */
export const fetchPlayers = () => callWithRetries("v1/players");

/** @type {(request: BoardRequest) => Promise<Board>} */
export const fetchBoard = (request) => callWithRetries("v1/board", request);

/** @type {(request: MoveRequest) => Promise<Analysis>} */
export const fetchMove = (request) => callWithRetries("v1/move", request);

/** @type {(request: {positions: string[]}) => Promise<{predictions: Prediction[]}>} */
export const fetchPredictions = (request) => callWithRetries("v1/predict", request);
