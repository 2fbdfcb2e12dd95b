// Puts the endings that are near into words. The server finds them.

/** @import { Board, NearEnding, Rule, Suggestion } from "./types" */
import { counted } from "../format.js";
import { seatName } from "./pieces.js";
import { pointOut } from "./steps.js";

const EITHER = new Intl.ListFormat("en-GB", { type: "disjunction" });

/** @type {Record<Rule, string>} */
const WAYS = {
  ring_elimination: "by scoring rings",
  territory_control: "by territory",
  lps_material: "as the last player with rings",
  lps_rounds: "as the last player who can play",
  stalemate_territory: "by most cells in a stalemate",
  stalemate_elimination: "by most rings in a stalemate",
  stalemate_markers: "by most markers in a stalemate",
  stalemate_last_actor: "by the last turn in a stalemate",
};

/** @param {Board} board */
const endingsOf = (board) => board.warnings?.endings ?? [];

/** @type {(endings: NearEnding[]) => Set<string>} */
const movesOf = (endings) => new Set(endings.flatMap(({ moves }) => moves ?? []));

/** @param {NearEnding[]} endings */
const waysOf = (endings) => EITHER.format(new Set(endings.map(({ rule }) => WAYS[rule])));

/**
 * Returns the choices after which another player can win, unless that is true of them all.
 * @param {Board} board
 */
export function riskyMoves(board) {
  const risky = movesOf(endingsOf(board).filter(({ seat }) => seat !== board.to_move));
  return risky.size < board.choices.length ? risky : new Set();
}

/**
 * Points out the turn that the first rival threatens.
 * @type {(board: Board) => Suggestion[]}
 */
export const drawnThreat = (board) =>
  pointOut(endingsOf(board).find(({ line }) => line)?.line ?? [], "mistake", "threat");

/** @type {(board: Board, seat: number, endings: NearEnding[]) => string} */
function describeWins(board, seat, endings) {
  const [name, mover] = [seatName(seat), seatName(board.to_move ?? seat)];
  const [ways, count] = [waysOf(endings), movesOf(endings).size];
  const chance = endings.find(({ cause }) => cause === "chance");
  if (chance) {
    const later = waysOf(endings.filter(({ rule }) => rule !== chance.rule));
    return `${name} can win in this turn, ${WAYS[chance.rule]}${later && `, or soon ${later}`}.`;
  }
  if (seat === board.to_move) return `${name} may soon win ${ways}.`;
  if (endings.every(({ cause }) => cause === "slip")) return `${name} can win ${ways}, but only if ${mover} errs.`;
  if (!count) return `${name} threatens to win ${ways}.`;
  if (count === board.choices.length) return `Whatever ${mover} does now, ${name} can win ${ways}.`;
  return `Some of ${mover}'s moves let ${name} win ${ways}.`;
}

/** @param {NearEnding} ending */
const describeCountdown = ({ seat, rounds = 0 }) => ({
  seat,
  sentence: `${seatName(seat)} wins if nobody else can place, move or capture for ${counted(rounds, "more round")}.`,
});

/**
 * Returns a sentence for each player who may soon win, and one for a countdown.
 * @param {Board} board
 */
export function describeWarnings(board) {
  const endings = endingsOf(board);
  const wins = board.seats.flatMap((_, index) => {
    const own = endings.filter(({ seat, cause }) => seat === index + 1 && cause !== "countdown");
    return own.length ? { seat: index + 1, sentence: describeWins(board, index + 1, own) } : [];
  });
  return [...wins, ...endings.filter(({ cause }) => cause === "countdown").map(describeCountdown)];
}
