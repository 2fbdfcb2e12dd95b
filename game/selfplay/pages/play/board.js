// Draws a board as SVG, in layers. Only the cells take input.

/** @import { Board, Cell, Move, Step, Suggestion } from "./types" */
import { svg } from "../dom.js";
import { describePiece, drawPiece, tileOutline } from "./pieces.js";
import { piecesOf } from "./steps.js";

/**
 * @typedef {object} Overlay what is drawn besides the position
 * @property {Record<string, number[]>} marks the cells that get each CSS class; those of `target` can be chosen
 * @property {number[]} area the cells that would become territory
 * @property {number[]} wall the cells of the wall that decided the game
 * @property {number[]} named the cells whose numbers are shown even on a small board
 * @property {Move[]} recent
 * @property {Suggestion[]} suggestions
 * @property {number[][]} [territory] for each cell, each seat's chance to own it in the end
 * @property {Step} [last] the step to prepare for an animation
 */

/** What a screen reader says of a choice that has dashes around it. */
export const RISKY = "Lets another player win";
/** The width of a cell in SVG units. */
export const CELL = 100;
/** A cell is tinted if one seat's chance to own it is this far ahead of the next seat's. */
const TERRITORY_LEAD_MIN = 0.05;
/** The lightest seat shows at the least opacity. The most keeps markers visible, and real territory apart. */
const [TERRITORY_OPACITY_MIN, TERRITORY_OPACITY_MAX] = [0.25, 0.5];

/** @param {Cell} cell */
const at = ({ x, y }) => `translate(${x * CELL} ${y * CELL})`;

/** @type {(name: string, children: (SVGElement | false)[]) => SVGElement} */
const layer = (name, children) => svg("g", { class: `layer ${name}`, "aria-hidden": true }, ...children);

/** @type {(board: Board, marks: Overlay["marks"]) => SVGElement[]} */
function drawCells({ cells, hexagonal }, marks) {
  const cursor = marks.target.at(0) ?? 0;
  return cells.map((cell, index) => {
    const classes = Object.keys(marks).filter((name) => marks[name].includes(index));
    const attributes = {
      class: ["cell", ...classes].join(" "),
      transform: at(cell),
      role: "button",
      tabindex: index === cursor ? 0 : -1,
      "aria-disabled": classes.includes("target") ? null : "true",
      "aria-description": classes.includes("risky") && RISKY,
      "data-cell": index,
    };
    const outline = tileOutline(hexagonal);
    return svg(
      "g",
      attributes,
      svg("title", {}, `Cell ${index}: ${describePiece(cell)}`),
      svg("path", { class: "tile", d: outline }),
      svg("path", { class: "focus", d: outline }),
    );
  });
}

/** @type {(board: Board, territory: number[][]) => (SVGElement | false)[]} */
function drawTerritory({ cells, hexagonal }, territory) {
  return territory.map((chances, index) => {
    const [first, second] = chances.toSorted((a, b) => b - a);
    if (first - second < TERRITORY_LEAD_MIN || cells[index].content === "territory") return false;
    return svg("path", {
      class: `seat-${chances.indexOf(first) + 1}`,
      d: tileOutline(hexagonal),
      transform: `${at(cells[index])} scale(0.78)`,
      opacity: Math.min(TERRITORY_OPACITY_MAX, TERRITORY_OPACITY_MIN + first - second).toFixed(2),
    });
  });
}

/**
 * Draws an arrow for a move, or an outline if it acts on one cell.
 * @type {(board: Board, move: Move, style: string) => SVGElement | false}
 */
function drawPointer({ cells, hexagonal }, { path }, style) {
  const [from, to] = path.map((index) => cells[index]);
  if (!from) return false;
  if (!to) return svg("path", { class: `pointer spot ${style}`, transform: at(from), d: tileOutline(hexagonal) });
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const tip = Math.hypot(dx, dy) * CELL - (to.content === "stack" ? 36 : 16);
  const transform = `${at(from)} rotate(${(Math.atan2(dy, dx) * 180) / Math.PI})`;
  return svg("path", { class: `pointer ${style}`, transform, d: `M20-6H${tip - 28}V-18L${tip} 0l-28 18V6H20Z` });
}

/** @type {(cell: Cell, text: string, style: string) => SVGElement} */
function drawLabel(cell, text, style) {
  // The label's own units are pixels: the style sheet scales it back.
  const width = 10 + 7 * text.length;
  const plate = svg("rect", { x: -width / 2, y: -9, width, height: 18, rx: 9 });
  const classes = `label ${style}${cell.content === "stack" ? " raised" : ""}`;
  return svg("g", { transform: at(cell) }, svg("g", { class: classes }, plate, svg("text", {}, text)));
}

/** @type {(cells: Cell[], suggestions: Suggestion[]) => SVGElement[]} */
function drawLabels(cells, suggestions) {
  const ends = suggestions.map(({ move }) => move.path.at(-1));
  return suggestions.flatMap(({ label, kind }, index) => {
    const end = ends[index];
    return label && end !== undefined && ends.indexOf(end) === index ? drawLabel(cells[end], label, kind) : [];
  });
}

/**
 * Draws the pieces. Those that the last step removed or replaced are there too, unseen, for its animation.
 * @type {(board: Board, last?: Step) => {flat: SVGElement[], stacks: SVGElement[]}}
 */
function drawPieces({ cells, hexagonal }, last) {
  const before = last && piecesOf(last.before);
  /** @type {SVGElement[][]} */
  const [flat, stacks] = [[], []];
  for (const [index, cell] of cells.entries()) {
    const old = before?.get(index);
    const hasChanged = before && (old ? describePiece(old) : "empty") !== describePiece(cell);
    const pieces = { old: hasChanged && old, [hasChanged ? "new" : "same"]: cell.seat && cell };
    for (const [state, piece] of Object.entries(pieces)) {
      if (!piece) continue;
      const attributes = { class: state, transform: at(cell), "data-at": index };
      (piece.content === "stack" ? stacks : flat).push(svg("g", attributes, drawPiece(piece, hexagonal)));
    }
  }
  return { flat, stacks };
}

/** @type {(cells: Cell[], last?: Step) => SVGElement | false} */
function drawScore(cells, last) {
  const cell = last?.path.at(-1);
  if (!last?.scored || cell === undefined) return false;
  return svg(
    "g",
    { class: "scored", "data-key": "scored" },
    drawLabel(cells[cell], `+${last.scored}`, `seat-${last.seat}`),
  );
}

/** @type {(cells: Cell[], named: number[]) => SVGElement[]} */
const drawNumbers = (cells, named) =>
  cells.map((cell, index) => {
    const classes = ["number", named.includes(index) && "named", cell.content === "stack" && "covered"];
    if (cell.content === "territory") classes.push(`on-seat seat-${cell.seat}`);
    return svg("text", { class: classes.filter(Boolean).join(" "), transform: at(cell), y: -33 }, `${index}`);
  });

/** @type {(board: Board, overlay: Overlay) => SVGElement} */
export function drawBoard(board, { marks, area, wall, named, recent, suggestions, territory = [], last }) {
  const { cells, hexagonal } = board;
  const [left, width] = extent(cells.map(({ x }) => x));
  const [top, height] = extent(cells.map(({ y }) => y));
  const { flat, stacks } = drawPieces(board, last);
  const hatching = { id: "hatching", width: 16, height: 16, patternUnits: "userSpaceOnUse" };
  const outline = (/** @type {number} */ index) =>
    svg("path", { d: tileOutline(hexagonal), transform: at(cells[index]) });
  return svg(
    "svg",
    { viewBox: `${left} ${top} ${width} ${height}`, role: "group", "aria-label": "Board" },
    svg(
      "pattern",
      { ...hatching, patternTransform: "rotate(45)" },
      svg("rect", { class: "hatch", width: 5, height: 16 }),
    ),
    svg("g", {}, ...drawCells(board, marks)),
    layer("expected", drawTerritory(board, territory)),
    layer("area", [...new Set(area)].map(outline)),
    layer("pieces", flat),
    layer("wall", wall.map(outline)),
    layer("risks", marks.risky.map(outline)),
    layer(
      "recent",
      recent.map((move) => move.path.length === 2 && drawPointer(board, move, `seat-${move.seat}`)),
    ),
    layer("suggested", suggestions.map(({ move, kind }) => drawPointer(board, move, kind)).reverse()),
    layer("pieces", stacks),
    layer("numbers", drawNumbers(cells, named)),
    layer("labels", [...drawLabels(cells, suggestions).reverse(), drawScore(cells, last)]),
  );
}

/**
 * Returns the start and length of the range that covers cells with these centres.
 * @param {number[]} centres
 */
function extent(centres) {
  const [low, high] = [Math.min(...centres) - 0.6, Math.max(...centres) + 0.6];
  return [low * CELL, (high - low) * CELL];
}
