// Puts effects, chances and results into words.

/** @import { Board, Step } from "./types" */
import { seatName } from "./pieces.js";
import { lastTurn, totalEffects } from "./steps.js";

const LIST = new Intl.ListFormat("en-GB");

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} share */
export const percent = (share) => `${Math.round(100 * share)}%`;

/** @param {number[]} values each seat's chance to win */
export const describeChances = (values) =>
  values.map((value, index) => `${seatName(index + 1)} ${percent(value)}`).join(", ");

/**
 * Returns a phrase such as "turned 2 markers and scored 1 ring", or nothing if the steps achieved nothing.
 * @param {Step[]} steps
 */
export function describeEffects(steps) {
  const { captured, turned, gained, scored } = totalEffects(steps);
  const phrases = [
    captured ? `captured ${counted(captured, "ring")}` : "",
    turned ? `turned ${counted(turned, "marker")}` : "",
    gained ? `gained ${counted(gained, "cell")}` : "",
    scored ? `scored ${counted(scored, "ring")}` : "",
  ];
  return LIST.format(phrases.filter(Boolean));
}

/**
 * Returns a sentence about what the latest turn has achieved, if anything.
 * @param {Step[]} steps
 */
export function describeLastTurn(steps) {
  const turn = lastTurn(steps);
  const effects = describeEffects(turn);
  return effects && `${seatName(turn[0].seat)} ${effects}.`;
}

/** @type {(board: Board, winner: number) => string} */
export function describeVictory({ seats, cells, rings_to_win, territory_to_win, explanation }, winner) {
  const { eliminated, territory } = seats[winner - 1];
  const name = seatName(winner);
  const allTerritory = seats.reduce((total, seat) => total + seat.territory, 0);
  if (eliminated >= rings_to_win) return `${name} has scored ${eliminated} rings, enough to win.`;
  if (territory < territory_to_win || 2 * territory <= allTerritory) return explanation;
  return `${name} holds ${territory} of the ${cells.length} cells, more than all others together.`;
}
