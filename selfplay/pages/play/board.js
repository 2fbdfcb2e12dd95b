// Draws a board as SVG. Each seat has a shape and a name as well as a colour.

/** @import { Board, Cell, Move, Piece } from "./types" */
import { svg } from "../dom.js";

/** The width of a cell in SVG units. */
const CELL = 100;
const HEXAGON = "M0-54 47-27V27L0 54-47 27V-27Z";
const SQUARE = "M-47-47H47V47H-47Z";
const SEATS = [
  { name: "Blue", shape: "M-28 0A28 28 0 1 0 28 0A28 28 0 1 0-28 0Z" },
  { name: "Orange", shape: "M-17-25H17Q25-25 25-17V17Q25 25 17 25H-17Q-25 25-25 17V-17Q-25-25-17-25Z" },
  { name: "Mint", shape: "M0-31 32 0 0 31-32 0Z" },
  { name: "Plum", shape: "M-32-23H32L0 35Z" },
];

/** @param {number} seat */
export const seatName = (seat) => SEATS[seat - 1].name;

/** @type {(seat: number, scale?: number) => SVGElement} */
const shape = (seat, scale = 1) =>
  svg("path", { class: `piece seat-${seat}`, d: SEATS[seat - 1].shape, transform: `scale(${scale})` });

/** @param {number} seat */
export const seatIcon = (seat) =>
  svg("svg", { class: "icon", viewBox: "-36 -36 72 72", role: "img", "aria-label": seatName(seat) }, shape(seat));

/** @type {(piece: Piece, hexagonal: boolean) => SVGElement} */
export const pieceIcon = (piece, hexagonal) =>
  svg("svg", { viewBox: "-56 -56 112 112", "aria-hidden": true }, drawPiece(piece, hexagonal));

/** @type {(piece: Piece, hexagonal: boolean) => SVGElement} */
function drawPiece({ content, seat, rings, cap }, hexagonal) {
  const tile = svg("path", { class: "tile", d: hexagonal ? HEXAGON : SQUARE });
  if (!seat) return svg("g", {}, tile);
  const attributes = { class: `${content} seat-${seat}` };
  if (content !== "stack") return svg("g", attributes, tile, shape(seat, 0.42));
  const isMixed = cap < rings.length;
  const count = isMixed ? `${cap}/${rings.length}` : `${cap}`;
  const label = svg("text", { class: isMixed ? "height mixed" : "height" }, count);
  return svg("g", attributes, tile, shape(seat), label, ...(isMixed ? drawRings(rings) : []));
}

/**
 * Draws a stack's rings as a column beside it, top first.
 * @param {number[]} rings
 */
function drawRings(rings) {
  const step = Math.min(11, 52 / rings.length);
  return rings.map((seat, index) =>
    svg("g", { transform: `translate(38 ${(index - (rings.length - 1) / 2) * step})` }, shape(seat, step / 62)),
  );
}

/** @param {Piece} piece */
function describe({ content, seat, rings }) {
  if (!seat) return "empty";
  const order = rings.length ? `, from the top: ${rings.map(seatName).join(", ")}` : "";
  return `${seatName(seat)} ${content}${order}`;
}

/** @type {(from: Cell, to: Cell) => SVGElement} */
function drawArrow(from, to) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const tip = Math.hypot(dx, dy) * CELL - 38;
  const transform = `translate(${from.x * CELL} ${from.y * CELL}) rotate(${(Math.atan2(dy, dx) * 180) / Math.PI})`;
  return svg("path", { class: "arrow", transform, d: `M22 0H${tip}m-11-8 11 8-11 8` });
}

/**
 * @param {Board} board
 * @param {Record<string, number[]>} marks the cells that get each CSS class; those of `target` can be chosen
 * @param {Move[]} arrows the moves to point out
 * @param {number} cursor the cell that the Tab key reaches
 */
export function drawBoard({ cells, hexagonal }, marks, arrows, cursor) {
  const drawn = cells.map((cell, index) => {
    const classes = Object.keys(marks).filter((name) => marks[name].includes(index));
    const attributes = {
      class: ["cell", ...classes].join(" "),
      transform: `translate(${cell.x * CELL} ${cell.y * CELL})`,
      role: "button",
      tabindex: index === cursor ? 0 : -1,
      "aria-disabled": !classes.includes("target"),
      "data-cell": index,
    };
    const title = svg("title", {}, `Cell ${index}: ${describe(cell)}`);
    const number = svg("text", { class: "number", y: -37 }, `${index}`);
    return svg("g", attributes, title, drawPiece(cell, hexagonal), number);
  });
  const paths = arrows.map(({ path }) => path.length === 2 && drawArrow(cells[path[0]], cells[path[1]]));
  const [left, width] = extent(cells.map(({ x }) => x));
  const [top, height] = extent(cells.map(({ y }) => y));
  return svg("svg", { viewBox: `${left} ${top} ${width} ${height}`, role: "group" }, ...drawn, ...paths);
}

/**
 * Returns the start and length of the range that covers cells with these centres.
 * @param {number[]} centres
 */
function extent(centres) {
  const [low, high] = [Math.min(...centres) - 0.6, Math.max(...centres) + 0.6];
  return [low * CELL, (high - low) * CELL];
}
