// Puts effects, chances and results into words.

/** @import { Board, Model, Move, Step } from "./types" */
import { counted } from "../format.js";
import { seatName } from "./pieces.js";
import { lastTurn, totalEffects } from "./steps.js";

const LIST = new Intl.ListFormat("en-GB");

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

/**
 * Returns a phrase such as "place a ring on 5, then move the stack on 5 to 9".
 * @param {Move[]} moves
 */
export const describeTurn = (moves) => moves.map(({ words }) => words).join(", then ");

/**
 * Says by which rule a game has ended.
 * @param {Board} board
 */
export function describeVictory({ seats, cells, winner, rule, explanation }) {
  if (!winner) return "";
  const [name, { eliminated, territory }] = [seatName(winner), seats[winner - 1]];
  if (rule === "ring_elimination") return `${name} has scored ${eliminated} rings, enough to win.`;
  if (rule === "territory_control") {
    return `${name} holds ${territory} of the ${cells.length} cells, more than all others together.`;
  }
  return rule?.startsWith("lps") ? `${explanation} That makes ${name} the winner, whatever the scores.` : explanation;
}

/**
 * Says how the last turn of a game brought its end about.
 * @type {(board: Board, steps: Step[]) => string}
 */
export function describeFinish({ last_region: region, cells }, steps) {
  const [seat, effects] = [steps.at(-1)?.seat, describeLastTurn(steps)];
  if (!region || !seat) return effects && `In the last turn, ${effects}`;
  const [name, size] = [seatName(seat), counted(region.cells.length, "cell")];
  const wall = region.wall.length ? "the outlined wall" : "territory";
  if (region.absent.includes(seat) && 2 * region.cells.length > cells.length) {
    const result = `The other ${size} were then a region without ${name}, which ${name} took.`;
    return `${name} shut its own stacks in behind ${wall}. ${result}`;
  }
  const absent = LIST.format(region.absent.map(seatName));
  return `${name} took a region of ${size} behind ${wall}, in which ${absent} had no stack.`;
}

/** @param {Model} model */
export const describeModel = ({ name, hash }) => (hash ? name : `${name}, no trained network`);
