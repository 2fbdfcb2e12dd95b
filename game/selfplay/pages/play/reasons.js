// Says why a cell cannot be chosen. It only explains: the server has already decided.

/** @import { Entry } from "./entry.js" */
/** @import { Board, Cell } from "./types" */
import { seatName } from "./pieces.js";
import { phaseOf } from "./steps.js";

/**
 * Returns the cells between two others, or null if no straight line joins them.
 * @type {(board: Board, from: Cell, to: Cell) => Cell[] | null}
 */
function cellsBetween({ cells, hexagonal }, from, to) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const direction = Math.atan2(dy, dx) / (Math.PI / (hexagonal ? 3 : 4));
  if (Math.abs(direction - Math.round(direction)) > 0.01) return null;
  const distance = Math.round(hexagonal ? Math.hypot(dx, dy) : Math.max(Math.abs(dx), Math.abs(dy)));
  return Array.from({ length: distance - 1 }, (_, index) => (index + 1) / distance).flatMap((share) =>
    cells.filter(({ x, y }) => Math.hypot(from.x + share * dx - x, from.y + share * dy - y) < 0.1),
  );
}

/** @param {Cell} stack */
const belongsToOther = ({ rings }) => `This stack belongs to ${seatName(rings[0])}, whose ring is on top.`;

/** @type {(board: Board, origin: number, index: number) => string} */
function whyNotLand(board, origin, index) {
  const [from, to] = [board.cells[origin], board.cells[index]];
  if (from === to) return "This is the stack that moves. Choose where it lands.";
  const jumpsOver = new RegExp(`^[CK]${origin}x${index}-`);
  if (board.choices.some(({ move }) => jumpsOver.test(move))) return "To capture this stack, choose a cell behind it.";
  if (to.content === "stack" && to.seat === board.to_move) {
    return board.anchor === null ? "This stack has no room to move." : "Only the outlined stack may move now.";
  }
  const between = cellsBetween(board, from, to);
  if (!between) return to.content === "stack" ? belongsToOther(to) : "A stack moves in a straight line.";
  if (between.some(({ content }) => content === "territory")) return "Territory is in the way.";
  const stacks = [...between, to].filter(({ content }) => content === "stack");
  if (stacks[0]?.cap > from.cap) {
    return `You cannot jump over a cap of ${stacks[0].cap} with a cap of ${from.cap}. A cap is the top rings of one colour.`;
  }
  if (to.content === "stack") return "A stack cannot land on another one, and cannot jump over this one.";
  if (stacks.length > 1) return "A stack jumps over one other stack at a time.";
  const height = from.rings.length;
  if (between.length + 1 < height) return `A stack of ${height} rings moves at least ${height} cells.`;
  return "Now the stack may only capture, by jumping over another one.";
}

/** @type {(entry: Entry, cell: Cell) => string} */
function whyNotRecover({ picked }, { content }) {
  if (!picked.length) return "Without a stack you can only slide one of the outlined markers.";
  if (picked.length > 1) return "Pay with a stack in which one of your rings is buried.";
  return content === "marker"
    ? "A marker cannot slide onto another one."
    : "A marker slides to a neighbouring cell, and must complete a line if it can.";
}

/** @type {(entry: Entry, index: number) => string} */
export function whyNot(entry, index) {
  const { board, picked } = entry;
  const cell = board.cells[index];
  const phase = phaseOf(board.position);
  /** @param {RegExp} notation */
  const offers = (notation) => board.choices.some(({ move }) => notation.test(move));
  if (cell.content === "territory") return "This is territory: nothing may stand on it or pass over it.";
  if (phase === "RP") {
    return cell.content === "marker"
      ? "Rings cannot go on a marker."
      : "A ring placed here would have no room to move.";
  }
  if (offers(/^(R|sr)/)) return whyNotRecover(entry, cell);
  if (offers(/^ER/)) return "Pay with a stack in which one of your rings is buried.";
  if (offers(/^[EF]/)) return "Pay with a stack that has your ring on top.";
  if (phase === "LP") return "This cell is not part of your line.";
  if (phase === "TP") return "This cell is in no region that you can take.";
  const origin = board.anchor ?? picked.at(0);
  if (origin !== undefined) return whyNotLand(board, origin, index);
  if (cell.content !== "stack") return "First choose one of your stacks.";
  return cell.seat === board.to_move ? "This stack has no room to move." : belongsToOther(cell);
}
