// Asks the engine about positions and remembers its answers, for a review.

/** @import { Analysis, Board } from "./types" */
import { fetchMove, fetchPredictions } from "./backend.js";

const BATCH_POSITIONS = 32;

/** @type {Map<string, Analysis>} */
const analyses = new Map();
/** @type {Map<string, number[]>} Each seat's chance to win, by the best source so far. */
const chances = new Map();
/** @type {Map<string, Promise<Analysis>>} The searches that have begun and not failed, by their requests. */
const searches = new Map();

/** @param {string} position */
export const analysisOf = (position) => analyses.get(position);

/** @param {string} position */
export const chancesOf = (position) => chances.get(position);

export function forgetEvaluations() {
  analyses.clear();
  chances.clear();
  searches.clear();
}

/**
 * Searches a position in which the game is not over.
 * @param {string} position
 * @param {{territory?: boolean}} [options] expected territory costs extra, so only shown positions ask for it
 */
export async function analyse(position, { territory = false } = {}) {
  // With a fixed seed, a review says the same each time.
  const request = { position, seed: 1, territory };
  const key = JSON.stringify(request);
  const search = searches.get(key) ?? fetchMove(request);
  searches.set(key, search);
  const analysis = await search.catch((error) => {
    searches.delete(key);
    throw error;
  });
  analyses.set(position, { ...analyses.get(position), ...analysis });
  chances.set(position, analysis.values);
  return analysis;
}

/**
 * Returns each seat's chance to win, also if the game is over.
 * @param {Board} board
 * @param {{territory?: boolean}} [options]
 */
export async function evaluate({ position, winner, seats }, options) {
  if (!winner) return (await analyse(position, options)).values;
  const values = seats.map((_, index) => Number(index + 1 === winner));
  chances.set(position, values);
  return values;
}

/**
 * Gets first chances for many positions without a search. Yields after each batch.
 * @param {string[]} all
 */
export async function* estimate(all) {
  const unknown = all.filter((position) => !chances.has(position));
  while (unknown.length) {
    const positions = unknown.splice(0, BATCH_POSITIONS);
    const { predictions } = await fetchPredictions({ positions });
    for (const [index, position] of positions.entries()) {
      if (!chances.has(position)) chances.set(position, predictions[index].values);
    }
    yield;
  }
}
