// Draws stacks, markers and territory. Each seat has a shape and a name as well as a colour.

/** @import { Piece } from "./types" */
import { svg } from "../dom.js";

const HEXAGON = "M0-54 47-27V27L0 54-47 27V-27Z";
const SQUARE = "M-46-46H46V46H-46Z";
const SEATS = [
  { name: "Blue", shape: "M-28 0A28 28 0 1 0 28 0A28 28 0 1 0-28 0Z" },
  { name: "Orange", shape: "M-17-25H17Q25-25 25-17V17Q25 25 17 25H-17Q-25 25-25 17V-17Q-25-25-17-25Z" },
  { name: "Mint", shape: "M0-34 34 0 0 34-34 0Z" },
  { name: "Plum", shape: "M-35-23H35L0 39Z" },
];
/** A ring seen from above at an angle, in SVG units. A high stack has thinner rings, so that it stays in its cell. */
const RING = { rx: 33, ry: 17, thickness: 12 };
const STACK_HEIGHT_MAX = 42;

/** @param {number} seat */
export const seatName = (seat) => SEATS[seat - 1].name;

/** @param {boolean} hexagonal */
export const tileOutline = (hexagonal) => (hexagonal ? HEXAGON : SQUARE);

/** @type {(seat: number, scale?: number) => SVGElement} */
const shape = (seat, scale = 1) =>
  svg("path", { class: `shape seat-${seat}`, d: SEATS[seat - 1].shape, transform: `scale(${scale})` });

/** @param {number} seat */
export const seatIcon = (seat) =>
  svg("svg", { class: "icon", viewBox: "-40 -40 80 80", role: "img", "aria-label": seatName(seat) }, shape(seat));

/** @type {(piece: Piece, hexagonal: boolean) => SVGElement} */
export const pieceIcon = (piece, hexagonal) =>
  svg(
    "svg",
    { viewBox: "-58 -58 116 116", "aria-hidden": true },
    svg("path", { class: "tile", d: tileOutline(hexagonal) }),
    drawPiece(piece, hexagonal),
  );

/** @type {(seat: number, y: number, thickness: number) => SVGElement} */
function drawRing(seat, y, thickness) {
  const { rx, ry } = RING;
  return svg(
    "g",
    { class: `ring seat-${seat}`, transform: `translate(0 ${y})` },
    svg("path", { class: "side", d: `M${-rx} 0v${thickness}a${rx} ${ry} 0 0 0 ${2 * rx} 0V0Z` }),
    svg("ellipse", { class: "top", rx, ry }),
  );
}

/** @param {number[]} rings their owners, top first */
function drawStack(rings) {
  const thickness = Math.min(RING.thickness, STACK_HEIGHT_MAX / rings.length);
  const top = 7 - (rings.length * thickness) / 2;
  const hole = svg(
    "g",
    { transform: `translate(0 ${top})` },
    svg("ellipse", { class: "side", rx: 18, ry: 8.5 }),
    svg("path", { class: "hole", d: "M-15.5 4.3A18 8.5 0 0 1 15.5 4.3A18 8.5 0 0 1-15.5 4.3Z" }),
  );
  const height = svg("text", {}, `${rings.length}`);
  return [
    ...rings.map((seat, index) => drawRing(seat, top + index * thickness, thickness)).reverse(),
    hole,
    svg("g", { class: "height", transform: "translate(29 25)" }, shape(rings[0], 0.58), height),
  ];
}

/** @type {(piece: Piece, hexagonal: boolean) => SVGElement} */
export function drawPiece({ content, seat, rings }, hexagonal) {
  if (!seat) return svg("g");
  const attributes = { class: `${content} seat-${seat}` };
  if (content === "stack") return svg("g", attributes, ...drawStack(rings));
  if (content === "marker") return svg("g", attributes, shape(seat, 0.5));
  return svg("g", attributes, svg("path", { class: "ground", d: tileOutline(hexagonal) }), shape(seat, 0.36));
}

/** @param {Piece} piece */
export function describePiece({ content, seat, rings }) {
  if (!seat) return "empty";
  const order = rings.length ? ` of ${rings.length}, from the top: ${rings.map(seatName).join(", ")}` : "";
  return `${seatName(seat)} ${content}${order}`;
}
