// Animates the step that led to the position on the board. The drawing is complete without it.

/** @import { Cell, Step } from "./types" */
import { byId } from "../dom.js";
import { CELL } from "./board.js";

const SLIDE_MS = 420;
const CHANGE_MS = 280;
const SCORE_MS = 1300;

export const prefersStillness = () => matchMedia("(prefers-reduced-motion)").matches;

/** Ends the animations, whose elements are about to be reused for another position. */
export function stopAnimations() {
  for (const animation of byId("board").getAnimations({ subtree: true })) animation.cancel();
}

/** @type {(cells: Cell[], step: Step) => void} */
export function animateStep(cells, { move, path }) {
  if (prefersStillness() || !path.length) return;
  const [from, to] = [cells[path[0]], cells[path[path.length - 1]]];
  const slides = /^[MCK]/.test(move);
  const changed = [...byId("board").querySelectorAll(".pieces > :is(.old, .new)")].map((element) => {
    const cell = cells[Number(element.getAttribute("data-at"))];
    return { element, cell, distance: Math.hypot(cell.x - from.x, cell.y - from.y) };
  });
  const reach = Math.max(1, ...changed.map(({ distance }) => distance));
  for (const { element, cell, distance } of changed) {
    const piece = element.children[0];
    const [isOld, isStack] = [element.matches(".old"), piece.matches(".stack")];
    // Cells change as the stack passes them, or in a wave from the first cell of a line or region.
    /** @type {KeyframeAnimationOptions} */
    const timing = { delay: (SLIDE_MS * distance) / reach, duration: CHANGE_MS, fill: "backwards", easing: "ease-out" };
    if (slides && isStack && cell === (isOld ? from : to)) {
      const translate = [`${(from.x - to.x) * CELL}px ${(from.y - to.y) * CELL}px`, "0 0"];
      if (!isOld) piece.animate({ translate }, { duration: SLIDE_MS, easing: "ease-in-out" });
    } else if (isOld) {
      element.animate({ opacity: [1, 0] }, timing);
      if (isStack && !move.startsWith("P")) piece.animate({ translate: ["0 0", "0 -30px"] }, timing);
    } else if (move.startsWith("P")) {
      piece.animate({ translate: ["0 -45px", "0 0"], opacity: [0, 1] }, timing);
    } else {
      piece.animate(isStack ? { opacity: [0, 1] } : { scale: [0.2, 1], opacity: [0, 1] }, timing);
    }
  }
  const rise = { translate: ["0 0", `0 ${-0.7 * CELL}px`], opacity: [1, 1, 0] };
  document.querySelector("#board .scored")?.animate(rise, { delay: slides ? SLIDE_MS : 0, duration: SCORE_MS });
}
