// The text around the board: the prompt, scores, evaluation, moves and legend.

/** @import { Game } from "./game.js" */
/** @import { Board, Move, Piece } from "./types" */
import { button, byId, capitalize, html, render, svg } from "../dom.js";
import { pieceIcon, seatIcon, seatName } from "./board.js";

/** @type {[Piece, string][]} */
const LEGEND = [
  [{ content: "stack", seat: 1, rings: [1, 1], cap: 2 }, "Stack of 2 rings"],
  [{ content: "stack", seat: 1, rings: [1, 2, 2], cap: 1 }, "Stack of 3 with a cap of 1"],
  [{ content: "marker", seat: 1, rings: [], cap: 0 }, "Marker"],
  [{ content: "territory", seat: 1, rings: [], cap: 0 }, "Territory"],
];

/** @param {Game} game */
export function showPanels(game) {
  // Keeping the old prompt while a move is on its way avoids flicker.
  if (!game.isLoading) render(byId("prompt"), ...prompt(game));
  render(byId("choices"), ...choiceButtons(game));
  render(byId("seats"), ...game.levels.map((level, index) => score(game.board, index + 1, level)));
  render(byId("evaluation"), ...evaluation(game));
  render(byId("line"), ...game.line.map(moveItem));
  render(byId("history"), ...game.board.history.toReversed().map(moveItem));
  render(byId("notice"), game.error, game.error && button("Try again", () => game.advance()));
  render(byId("pause"), game.isPaused ? "Resume" : "Pause");
  byId("pause").hidden = !game.levels.every(Boolean);
  byId("undo").toggleAttribute("disabled", game.undoPoint < 0);
  byId("hint").toggleAttribute("disabled", !game.board.to_move || game.level > 0);
}

/**
 * Fills in the parts of the rules that depend on the board.
 * @param {Board} board
 */
export function showRules({ hexagonal, rings_to_win, territory_to_win, line_length }) {
  const territory = `${territory_to_win} cells of territory and more than all others together`;
  render(byId("goal"), `Eliminate ${rings_to_win} rings, or hold ${territory}.`);
  render(byId("line-length"), `${line_length}`);
  render(byId("legend"), ...LEGEND.map(([piece, name]) => html("li", {}, pieceIcon(piece, hexagonal), name)));
}

/** @param {Game} game */
function prompt({ board, level, isPaused, nextPicks, hint }) {
  const seat = board.to_move ?? board.winner ?? 1;
  /** @param {string} text */
  const heading = (text) => html("h1", {}, seatIcon(seat), text);
  const explanation = html("p", { class: "muted" }, board.explanation);
  if (board.winner) return [heading(`${seatName(seat)} wins`), explanation];
  if (level) return [heading(isPaused ? "Paused" : `${seatName(seat)} is thinking…`)];
  const advice = hint && html("p", { class: "advice" }, `Hint: ${hint.words}`);
  return [heading(nextPicks.at(0)?.prompt ?? "Choose what to do"), explanation, advice];
}

/** @param {Game} game */
function choiceButtons(game) {
  const buttons = game.completeChoices.map(({ move, words, picks }) =>
    button(capitalize(words), () => game.play(move), {
      class: picks.length > 0 && "primary",
      "data-key": move,
      "data-move": move,
    }),
  );
  return [...buttons, game.picked.length > 0 && !game.isLoading && button("Back", () => game.unpick())];
}

/** @type {(board: Board, seat: number, level: number) => HTMLElement} */
function score(board, seat, level) {
  const { hand, eliminated, territory } = board.seats[seat - 1];
  /** @type {(name: string, value: number, max: number) => HTMLElement} */
  const goal = (name, value, max) =>
    html("label", {}, html("small", {}, `${name} ${value} of ${max}`), html("progress", { value, max }));
  return html(
    "div",
    { class: `score seat-${seat}` },
    html("h2", {}, seatIcon(seat), seatName(seat), html("small", {}, level ? `level ${level}` : "person")),
    html("small", {}, `Rings in hand ${hand}`),
    goal("Eliminated", eliminated, board.rings_to_win),
    goal("Territory", territory, board.territory_to_win),
  );
}

/** @param {Game} game */
function evaluation({ analysis, board }) {
  if (!analysis || board.winner) return [];
  const { values, model } = analysis;
  let left = 0;
  const parts = values.map((value, index) => {
    const x = `${100 * left}%`;
    left += value;
    return svg("rect", { class: `seat-${index + 1}`, x, width: `${100 * value}%`, height: "100%" });
  });
  const chances = values.map((value, index) => `${seatName(index + 1)} ${Math.round(100 * value)}%`).join(", ");
  const engine = model.hash ? model.name : `${model.name}, no trained network`;
  return [
    svg("svg", { "aria-hidden": true }, ...parts),
    html("small", {}, `Chance to win: ${chances} · Engine: ${engine}`),
  ];
}

/** @param {Move} move */
const moveItem = ({ move, seat, words }) => html("li", { title: move }, seatIcon(seat), words);
