// The panels of a review: the graph of the chances to win, the best moves, and the costliest turns.

/** @import { Review } from "./review.js" */
/** @import { Mistake } from "./types" */
import { chart } from "../chart.js";
import { button, byId, capitalize, html, render, typedById } from "../dom.js";
import { analysisOf, chancesOf } from "./evaluations.js";
import { inView } from "./panels.js";
import { seatIcon, seatName } from "./pieces.js";
import { describeTurn, percent } from "./words.js";

/** @param {Review} review */
function drawChances(review) {
  const { positions, levels, cursor, mistakes } = review;
  // Between two players, one line says it all.
  const seats = levels.length === 2 ? review.seats.slice(0, 1) : levels.map((_, index) => index + 1);
  /** @type {(x: number, seat: number) => {x: number, y: number}[]} */
  const pointAt = (x, seat) => {
    const chances = chancesOf(positions[x]);
    return chances && seats.includes(seat) ? [{ x, y: Math.round(100 * chances[seat - 1]) }] : [];
  };
  // The place of a series decides its colour.
  const lines = [1, 2, 3, 4].map((seat) => ({
    name: seatName(seat),
    points: positions.flatMap((_, x) => pointAt(x, seat)),
  }));
  const dots = (mistakes ?? []).flatMap(({ index, seat }) => pointAt(index, seats.length > 1 ? seat : seats[0]));
  return chart({
    title: "Chance to win",
    series: [...lines, { name: "Costly", mark: "dots", points: dots.sort((a, b) => a.x - b.x) }],
    x: { name: "move", range: [0, positions.length - 1] },
    y: { range: [0, 100], unit: "%", ticks: [0, 50, 100].map((at) => ({ at, label: `${at}%` })) },
    empty: "Evaluating…",
    marked: cursor,
    onPick: (count) => review.seek(count),
  });
}

/** @type {(review: Review, mistake: Mistake) => HTMLElement} */
function mistakeItem(review, mistake) {
  const { index, seat, played, playedChance, better, betterChance } = mistake;
  /** @type {(label: string, run: () => void) => HTMLElement} */
  const action = (label, run) => {
    const runAndLeave = () => {
      run();
      // The keyboard goes on at the board.
      element.blur();
    };
    const element = button(label, inView(runAndLeave), { "aria-label": `${label}: move ${index + 1}` });
    return element;
  };
  const isSecret = review.trial === mistake;
  return html(
    "li",
    {},
    html(
      "p",
      {},
      seatIcon(seat),
      html("strong", {}, `Move ${index + 1}`),
      html("small", {}, `${percent(playedChance)} to win instead of ${percent(betterChance)}`),
    ),
    html(
      "div",
      {},
      html("small", {}, capitalize(describeTurn(played))),
      html("small", { class: "advice" }, isSecret ? "Better: hidden while you try" : `Better: ${describeTurn(better)}`),
    ),
    html(
      "div",
      { class: "buttons" },
      action("Show", () => review.seek(index)),
      action("Try again", () => review.retry(mistake)),
    ),
  );
}

/** @param {Review} review */
function mistakeList(review) {
  const { mistakes, searched, game } = review;
  if (!mistakes) {
    const text = html("small", {}, `Searching the game: move ${searched} of ${game.length}`);
    return html("label", {}, text, html("progress", { value: searched, max: game.length }));
  }
  if (!mistakes.length) return html("p", { class: "muted" }, "The engine found no turn that cost anything.");
  return html("ol", {}, ...mistakes.map((mistake) => mistakeItem(review, mistake)));
}

/** @param {Review} review */
function bestMoveList(review) {
  if (review.board.winner) return html("p", { class: "muted" }, "The game is over.");
  if (review.isGuessing) return html("p", { class: "muted" }, "Hidden while you try.");
  const items = review.bestMoves.map(({ choice, label }) => {
    const item = button(
      "",
      inView(() => review.play(choice.move)),
      { title: choice.move },
    );
    item.append(html("b", {}, label), html("span", {}, choice.words));
    return html("li", {}, item);
  });
  return items.length ? html("ol", { class: "moves" }, ...items) : html("p", { class: "muted" }, "Searching…");
}

/** @param {Review} review */
export function showProgress(review) {
  render(byId("graph"), drawChances(review));
  render(byId("mistakes"), mistakeList(review));
}

/** @param {Review} review */
export function showReview(review) {
  showProgress(review);
  render(byId("best"), bestMoveList(review));
  for (const name of /** @type {const} */ (["showsBestMoves", "showsTerritory"])) {
    const box = typedById(name === "showsBestMoves" ? "shows-best" : "shows-territory", HTMLInputElement);
    box.checked = review[name];
    box.onchange = () => {
      review[name] = box.checked;
      review.host.show();
    };
  }
  // Not every engine can tell who will own a cell.
  byId("territory-option").hidden = !review.positions.some((position) => analysisOf(position)?.territory);
}
