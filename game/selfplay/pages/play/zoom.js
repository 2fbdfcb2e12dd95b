// Fits the board to the screen, or enlarges it around the cell where the play is.

import { byId } from "../dom.js";
import { prefersStillness } from "./animation.js";
import { CELL } from "./board.js";

/** Widths of a cell in pixels: when zoomed, the least for readable numbers, and the least that a finger can hit. */
const [ZOOMED_PX, READABLE_PX, TOUCHABLE_PX] = [56, 52, 24];

const frame = byId("board");

export const isZoomed = () => frame.classList.contains("zoomed");

/** The width of a cell in pixels when the whole board is in view. */
function fittedCellPx() {
  const box = frame.querySelector("svg")?.viewBox.baseVal;
  return box ? CELL * Math.min(frame.offsetWidth / box.width, frame.offsetHeight / box.height) : 0;
}

export const canZoom = () => fittedCellPx() < READABLE_PX;

export const isTooSmallToTouch = () => !isZoomed() && fittedCellPx() < TOUCHABLE_PX;

/** Tells the style sheet how large the cells are, so that text keeps a readable size. */
function measureBoard() {
  const box = frame.querySelector("svg")?.viewBox.baseVal;
  if (!box || !frame.offsetWidth) return;
  if (!canZoom()) frame.classList.remove("zoomed");
  const cellPx = isZoomed() ? ZOOMED_PX : fittedCellPx();
  frame.style.setProperty("--pixel", `${CELL / cellPx}`);
  frame.style.setProperty("--zoomed-width", `${(box.width / CELL) * ZOOMED_PX}px`);
  frame.classList.toggle("small", cellPx < READABLE_PX);
  frame.classList.toggle("tiny", cellPx < TOUCHABLE_PX);
}

/** Tells the style sheet how far the prompt ends below the first screen. On a phone, the board gives that up. */
export function fitBoard() {
  const { style } = byId("main");
  style.removeProperty("--excess");
  const excess = byId("turn").getBoundingClientRect().bottom + scrollY - document.documentElement.clientHeight;
  style.setProperty("--excess", `${excess}px`);
  measureBoard();
}

/** @type {(cell: number, behavior: ScrollBehavior, marginPx: number) => void} */
function centreOn(cell, behavior, marginPx) {
  const target = frame.querySelector(`[data-cell="${cell}"]`)?.getBoundingClientRect();
  if (!target || !isZoomed()) return;
  const view = frame.getBoundingClientRect();
  const left = target.x + target.width / 2 - (view.x + view.width / 2);
  const top = target.y + target.height / 2 - (view.y + view.height / 2);
  const isInView = Math.abs(left) < view.width / 2 - marginPx && Math.abs(top) < view.height / 2 - marginPx;
  if (!isInView) frame.scrollBy({ left, top, behavior });
}

/** @param {number} cell the cell to put in the middle */
export function toggleZoom(cell) {
  frame.classList.toggle("zoomed");
  measureBoard();
  centreOn(cell, "instant", Infinity);
}

/**
 * Scrolls a zoomed board to a cell, unless that is well in view.
 * @param {number} cell
 */
export const keepInView = (cell) => centreOn(cell, prefersStillness() ? "instant" : "smooth", ZOOMED_PX);
