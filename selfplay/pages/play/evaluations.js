// Asks the engine about positions and remembers its answers, so that a game and its review share them.

/** @import { Analysis, Board } from "./types" */
import { fetchMove, fetchPredictions } from "./backend.js";

const BATCH_POSITIONS = 32;

/** @type {Map<string, Analysis>} */
const analyses = new Map();
/** @type {Map<string, number[]>} Each seat's chance to win, by the best source so far. */
const chances = new Map();

/** @param {string} position */
export const analysisOf = (position) => analyses.get(position);

/** @param {string} position */
export const chancesOf = (position) => chances.get(position);

export function forgetEvaluations() {
  analyses.clear();
  chances.clear();
}

/**
 * Searches a position in which the game is not over.
 * @param {string} position
 */
export async function analyse(position) {
  // With a fixed seed, a review says the same each time.
  const analysis = analyses.get(position) ?? (await fetchMove({ position, seed: 1, territory: true }));
  analyses.set(position, analysis);
  chances.set(position, analysis.values);
  return analysis;
}

/**
 * Returns each seat's chance to win, also if the game is over.
 * @param {Board} board
 */
export async function evaluate({ position, winner, seats }) {
  if (!winner) return (await analyse(position)).values;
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
