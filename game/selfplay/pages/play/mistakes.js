// Finds the costliest moves of a game.

/** @import { Mistake, Step } from "./types" */
import { fetchBoard } from "./backend.js";
import { analysisOf, chancesOf, evaluate } from "./evaluations.js";

const MISTAKES_SHOWN = 3;
/** The number of largest drops in the graph that get a second look. */
const SUSPECTS = 8;
/** Smaller differences between two chances to win are not worth showing. */
const COST_MIN = 0.01;

/** @param {Mistake} mistake */
const costOf = ({ betterChance, playedChance }) => betterChance - playedChance;

/**
 * A drop in the graph may only mean that the search saw further. So the engine's own move is played and searched too,
 * and a move's cost is the difference between the two results.
 * @param {string} configuration
 * @param {Step[]} steps a game whose positions have all been evaluated
 * @param {number[]} seats the players to look at
 * @param {() => boolean} isAbandoned
 */
export async function findMistakes(configuration, steps, seats, isAbandoned) {
  const suspects = steps.flatMap((played, index) => {
    const [analysis, after] = [analysisOf(played.before), chancesOf(played.after)];
    const best = analysis?.move;
    if (!seats.includes(played.seat) || !analysis || !after || !best || best === played.move) return [];
    const playedChance = after[played.seat - 1];
    return { index, played, playedChance, best, drop: analysis.values[played.seat - 1] - playedChance };
  });
  /** @type {Mistake[]} */
  const mistakes = [];
  for (const { index, played, playedChance, best } of suspects.sort((a, b) => b.drop - a.drop).slice(0, SUSPECTS)) {
    if (isAbandoned()) break;
    const board = await fetchBoard({ configuration, moves: [...steps.slice(0, index).map(({ move }) => move), best] });
    const betterChance = (await evaluate(board))[played.seat - 1];
    mistakes.push({ index, played, playedChance, better: board.history[index], betterChance });
  }
  const costly = mistakes.filter((mistake) => costOf(mistake) >= COST_MIN);
  return costly.sort((a, b) => costOf(b) - costOf(a)).slice(0, MISTAKES_SHOWN);
}
