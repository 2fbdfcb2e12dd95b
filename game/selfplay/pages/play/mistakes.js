// Finds the costliest turns of a game, and a better turn for each.

/** @import { Board, Mistake, SavedGame, Step } from "./types" */
import { fetchBoard } from "./backend.js";
import { analyse, analysisOf, chancesOf, evaluate } from "./evaluations.js";
import { toRequest } from "./saved.js";

const MISTAKES_SHOWN = 3;
/** The number of largest drops in the graph that get a second look. */
const SUSPECTS = 8;
/** Smaller differences between two chances to win are not worth showing. */
const COST_MIN = 0.01;

/** @param {Mistake} mistake */
const costOf = ({ betterChance, playedChance }) => betterChance - playedChance;

/**
 * Lets the engine make every decision of a turn, and returns the board after it. A search's own line would not do,
 * because it may end within the turn, and differs from what the engine advises at the later decisions.
 * @type {(game: SavedGame, before: Step[], first: Step) => Promise<Board>}
 */
async function playEngineTurn(game, before, { before: position, turn }) {
  const moves = before.map(({ move }) => move);
  for (;;) {
    moves.push((await analyse(position)).move);
    const board = await fetchBoard(toRequest(game, moves));
    if (board.turn !== turn) return board;
    position = board.position;
  }
}

/**
 * A drop in the graph may only mean that the search saw further. So the engine's own turn is played and searched too,
 * and a turn's cost is the difference between the two results.
 * @param {SavedGame} game
 * @param {Step[]} steps its moves, whose positions have all been evaluated
 * @param {{seats: number[], turn: number}} judged the players to look at, and the turn that has not ended
 * @param {() => boolean} isAbandoned
 */
export async function findMistakes(game, steps, { seats, turn: unfinished }, isAbandoned) {
  const suspects = steps.flatMap(({ seat, turn, before }, index) => {
    if (!seats.includes(seat) || turn === unfinished || steps[index - 1]?.turn === turn) return [];
    const played = steps.filter((step) => step.turn === turn);
    const [start, end] = [chancesOf(before), chancesOf(played[played.length - 1].after)];
    if (!start || !end || played.every((step) => analysisOf(step.before)?.move === step.move)) return [];
    return { index, seat, played, playedChance: end[seat - 1], drop: start[seat - 1] - end[seat - 1] };
  });
  /** @type {Mistake[]} */
  const mistakes = [];
  for (const { index, seat, played, playedChance } of suspects.sort((a, b) => b.drop - a.drop).slice(0, SUSPECTS)) {
    if (isAbandoned()) break;
    const board = await playEngineTurn(game, steps.slice(0, index), played[0]);
    const betterChance = (await evaluate(board))[seat - 1];
    const better = board.history.slice(index);
    mistakes.push({ index, seat, played, playedChance, better, betterEnd: board.position, betterChance });
  }
  const costly = mistakes.filter((mistake) => costOf(mistake) >= COST_MIN);
  return costly.sort((a, b) => costOf(b) - costOf(a)).slice(0, MISTAKES_SHOWN);
}
