// Keyboard control of the board.

/** @import { Table } from "./table.js" */
/** @import { Cell } from "./types" */
import { Review } from "./review.js";

/** @type {Record<string, [number, number]>} */
const ARROWS = { arrowleft: [-1, 0], arrowright: [1, 0], arrowup: [0, -1], arrowdown: [0, 1] };
/** @type {Record<string, string>} In a review, outside the board and its buttons, these keys go back and forward. */
const ALIASES = { arrowleft: "b", arrowright: "f" };
/** The shortcuts that go on while their key is held. A held Undo would lose the whole game. */
const REPEATED = ["B", "F"];

/** @param {string} selector */
const focusable = (selector) =>
  [...document.querySelectorAll(selector)].filter(
    (found) => found instanceof HTMLElement || found instanceof SVGElement,
  );

/** The cells and buttons that continue a move, or else whatever the prompt offers. */
function offered() {
  const steps = [...focusable("#board .target"), ...focusable("#choices [data-move]")];
  return steps.length ? steps : focusable("#choices button");
}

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

/** @type {(table: Table, event: KeyboardEvent) => void} */
export function handleKey(table, event) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  const key = event.key.toLowerCase();
  const cell = cellOf(event.target);
  const { cells } = table.board;
  const isBrowsing = table instanceof Review && !document.activeElement?.closest("#choices");
  const shortcut = ((isBrowsing && ALIASES[key]) || key).toUpperCase();
  const tool = focusable("#tools button").find(({ ariaKeyShortcuts }) => ariaKeyShortcuts === shortcut);
  if (tool && event.repeat && !REPEATED.includes(shortcut)) return;
  if (cell !== null && key in ARROWS) moveFocus(cells, cells[cell], ARROWS[key]);
  else if (cell !== null && (key === "enter" || key === " ")) table.pick(cell);
  else if (key === "n" || key === "p") cycle(key === "n" ? 1 : -1);
  else if (key === "escape") table.unpick();
  else if (tool instanceof HTMLElement) tool.click();
  else return;
  event.preventDefault();
}
