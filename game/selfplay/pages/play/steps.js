// Finds out what a move did, by comparing the texts of the positions before and after it.

/** @import { Board, Effects, Move, Piece, PlayedMove, Step, Suggestion } from "./types" */

/** The places of fields in a position's text. */
const FIELDS = { phase: 5, scores: 10, stacks: 11, marker: 12, territory: 13 };

/** @type {(position: string, name: keyof typeof FIELDS) => string} */
const field = (position, name) => position.split(";")[FIELDS[name]];

/** @param {string} position */
export const phaseOf = (position) => field(position, "phase");

/** @param {string} list */
const items = (list) => list.split(",").filter(Boolean);

/** @param {string} run such as `3-5` or `8` */
function cellsIn(run) {
  const [first, last = first] = run.split("-").map(Number);
  return Array.from({ length: last - first + 1 }, (_, index) => first + index);
}

/**
 * Returns the content of each cell that is not empty.
 * @param {string} position
 */
export function piecesOf(position) {
  /** @type {Map<number, Piece>} */
  const pieces = new Map();
  for (const content of /** @type {const} */ (["marker", "territory"])) {
    for (const [index, list] of field(position, content).split("/").entries()) {
      for (const cell of items(list).flatMap(cellsIn)) pieces.set(cell, { content, seat: index + 1, rings: [] });
    }
  }
  for (const stack of items(field(position, "stacks"))) {
    const [cell, owners] = stack.split(":");
    const rings = [...owners].map(Number);
    pieces.set(Number(cell), { content: "stack", seat: rings[0], rings });
  }
  return pieces;
}

/** @type {(position: string, seat: number) => {eliminated: number, territory: number}} */
function scoreOf(position, seat) {
  const [, eliminated, territory] = items(field(position, "scores").split("/")[seat - 1]).map(Number);
  return { eliminated, territory };
}

/** @type {(move: PlayedMove, before: string, after: string) => Step} */
export function toStep(move, before, after) {
  const [old, fresh] = [piecesOf(before), piecesOf(after)];
  const turned = [...old].filter(
    ([cell, { content, seat }]) =>
      content === "marker" && fresh.get(cell)?.content === "marker" && fresh.get(cell)?.seat !== seat,
  );
  const [from, to] = [scoreOf(before, move.seat), scoreOf(after, move.seat)];
  return {
    ...move,
    before,
    after,
    captured: /^[CK]/.test(move.move) ? 1 : 0,
    turned: turned.length,
    gained: to.territory - from.territory,
    scored: to.eliminated - from.eliminated,
  };
}

/** @param {Board} board one that was fetched with its positions */
export function stepsOf({ history, positions }) {
  if (!positions) throw new Error("the server did not send the positions of this game; reload the page");
  return history.map((move, index) => toStep(move, positions[index], positions[index + 1]));
}

/**
 * Returns the steps of the latest turn.
 * @param {Step[]} steps
 */
export const lastTurn = (steps) => steps.filter(({ turn }) => turn === steps.at(-1)?.turn);

/**
 * Returns the pointers for the moves of a turn. The label goes where its stack ends.
 * @type {(moves: Move[], kind: Suggestion["kind"], label: string) => Suggestion[]}
 */
export function pointOut(moves, kind, label) {
  // Lines, regions and their prices would mark cells that say nothing about where the stack goes.
  const drawn = moves.filter(({ move }, index) => !index || /^[PMCKR]/.test(move));
  const labelled = drawn.findLast(({ path }) => path.length);
  return drawn.map((move) => ({ move, kind, label: move === labelled ? label : "" }));
}

/** @type {(steps: Step[]) => Effects} */
export function totalEffects(steps) {
  /** @param {keyof Effects} name */
  const sum = (name) => steps.reduce((total, step) => total + step[name], 0);
  return { captured: sum("captured"), turned: sum("turned"), gained: sum("gained"), scored: sum("scored") };
}
