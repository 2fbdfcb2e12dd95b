// Keyboard control of the board.

/** @import { Game } from "./game.js" */
/** @import { Cell } from "./types" */
import { byId } from "../dom.js";

/** @type {Record<string, [number, number]>} */
const ARROWS = { arrowleft: [-1, 0], arrowright: [1, 0], arrowup: [0, -1], arrowdown: [0, 1] };

/** @param {string} selector */
const focusable = (selector) =>
  [...document.querySelectorAll(selector)].filter(
    (found) => found instanceof HTMLElement || found instanceof SVGElement,
  );

const offered = () => [...focusable("#board .target"), ...focusable("#choices [data-move]")];

/**
 * Returns the number of the cell that contains `target`, or null.
 * @param {EventTarget | null} target
 */
export function cellOf(target) {
  const cell = target instanceof Element && target.closest("[data-cell]");
  return cell ? Number(cell.getAttribute("data-cell")) : null;
}

/** Moves the focus to the next step of a move, unless the person is busy elsewhere on the page. */
export function focusNextStep() {
  const active = document.activeElement;
  const isPlaying = active === document.body || active?.closest("#board, #choices");
  if (isPlaying && !offered().some((element) => element === active)) offered().at(0)?.focus();
}

/** @param {1 | -1} step */
function cycle(step) {
  const elements = offered();
  const index = elements.findIndex((element) => element.matches(":focus"));
  elements.at(index < 0 ? 0 : (index + step) % elements.length)?.focus();
}

/**
 * Focuses the nearest cell in a direction. Between two hexagons it keeps to the same column.
 * @type {(cells: Cell[], from: Cell, direction: [number, number]) => void}
 */
function moveFocus(cells, from, [dx, dy]) {
  const [x, y] = dy ? [Math.floor(from.x) + 0.25, from.y + dy] : [from.x + dx, from.y];
  const distances = cells.map((cell) => Math.hypot(cell.x - x, cell.y - y));
  const nearest = Math.min(...distances);
  if (nearest < 0.8) focusable("#board .cell")[distances.indexOf(nearest)].focus();
}

/** @type {(game: Game, event: KeyboardEvent) => void} */
export function handleKey(game, event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  const key = event.key.toLowerCase();
  const cell = cellOf(event.target);
  const { cells } = game.board;
  if (cell !== null && key in ARROWS) moveFocus(cells, cells[cell], ARROWS[key]);
  else if (cell !== null && (key === "enter" || key === " ")) game.pick(cell);
  else if (key === "n" || key === "p") cycle(key === "n" ? 1 : -1);
  else if (key === "escape") game.unpick();
  else if (key === "u") byId("undo").click();
  else if (key === "h") byId("hint").click();
  else return;
  event.preventDefault();
}
