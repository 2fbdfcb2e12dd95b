// The text and buttons around the board: the goal, scores, prompt, tools, evaluation, moves and rules.

/** @import { Game } from "./game.js" */
/** @import { Table } from "./table.js" */
/** @import { Action, Board, Piece, Step } from "./types" */
import { button, byId, html, render, svg } from "../dom.js";
import { RISKY } from "./board.js";
import { pieceIcon, seatIcon, seatName } from "./pieces.js";
import { describeWarnings } from "./warnings.js";
import { describeChances, describeEffects, describeModel } from "./words.js";

/** @type {[Piece, string][]} */
const LEGEND = [
  [{ content: "stack", seat: 1, rings: [1, 1] }, "Stack of 2"],
  [{ content: "stack", seat: 1, rings: [1, 2, 2] }, "Cap of 1"],
  [{ content: "marker", seat: 1, rings: [] }, "Marker"],
  [{ content: "territory", seat: 1, rings: [] }, "Territory"],
];

const UNCHECKED = "Too many turns to check: a warning may be missing.";
/** The highest level that makes mistakes on purpose. */
const ERRING_LEVEL_MAX = 6;

/**
 * Wraps the action of a button that changes the board, and may lie a screen below it.
 * @type {(run: () => void) => () => void}
 */
export const inView = (run) => () => {
  run();
  scrollTo(0, 0);
};

/** @type {(action: Action, isHinted?: boolean) => HTMLElement} */
export function actionButton({ label, run, move, shortcut, icon, isPrimary, isRisky, isDisabled }, isHinted) {
  // A `disabled` button would lose the focus.
  const element = button(icon ? "" : label, () => isDisabled || run(), {
    class: [isPrimary && "primary", isRisky && "risky", isHinted && "hinted"].filter(Boolean).join(" "),
    title: icon && label,
    "aria-label": icon && label,
    "aria-description": isRisky && RISKY,
    "aria-disabled": isDisabled && "true",
    "aria-keyshortcuts": shortcut,
    "data-key": shortcut ?? label,
    "data-move": move,
  });
  if (icon) element.append(svg("svg", { viewBox: "0 0 24 24", "aria-hidden": true }, svg("path", { d: icon })));
  return element;
}

/** @type {(table: Table, seat: number) => void} */
export function showPrompt({ board, entry, obstacle, prompt, refusal, suggestions }, seat) {
  const { heading, whose, news, actions } = prompt;
  const { text, tone } = refusal ? { text: refusal, tone: "refusal" } : prompt;
  const warnings = describeWarnings(board).map(({ seat, sentence }) => {
    const isOwn = seat === board.to_move && !obstacle;
    return html("p", { class: isOwn ? "warning own" : "warning", "data-key": "warning" }, sentence);
  });
  render(
    byId("prompt"),
    whose && html("small", { class: "whose" }, whose),
    html("h1", {}, seatIcon(seat), heading),
    news && html("p", { "data-key": "news" }, news),
    ...warnings,
    board.warnings?.is_complete === false && html("small", { "data-key": "unchecked" }, UNCHECKED),
    text && html("p", { class: tone ?? (text === board.explanation ? "muted rule" : "muted") }, text),
  );
  const hint = entry.offeredFor(suggestions.find(({ kind }) => kind === "best")?.move.move);
  render(byId("choices"), ...actions.map((action) => actionButton(action, Boolean(hint) && action.move === hint)));
}

/** @type {(board: Board, players: string[]) => void} */
export function showScores({ seats, to_move, winner, rings_to_win, territory_to_win }, players) {
  /** @type {(value: number, max: number, unit: string) => HTMLElement} */
  const progress = (value, max, unit) => {
    const text = value < max ? [html("b", {}, `${value}`), `/${max} ${unit}`] : [html("b", {}, `${value} ${unit}`)];
    return html("label", {}, html("small", {}, ...text), html("progress", { value, max }));
  };
  const scores = seats.map(({ hand, eliminated, territory }, index) => {
    const seat = index + 1;
    return html(
      "div",
      { class: `score seat-${seat}${seat === (to_move ?? winner) ? " active" : ""}` },
      html(
        "p",
        {},
        html("span", { "aria-hidden": true }, seatIcon(seat)),
        html("strong", {}, seatName(seat)),
        html("small", { class: "player" }, players[index]),
      ),
      progress(eliminated, rings_to_win, "scored"),
      progress(territory, territory_to_win, "cells"),
      html("small", { class: "hand" }, `${hand} in hand`),
    );
  });
  render(byId("seats"), ...scores);
}

/** @param {Game} game */
export function showEvaluation({ analysis, line, levels }) {
  render(byId("line"), ...line.map(({ seat, words }) => html("li", {}, seatIcon(seat), words)));
  if (!analysis) return render(byId("evaluation"));
  const { values, model } = analysis;
  let left = 0;
  const parts = values.map((value, index) => {
    const x = `${100 * left}%`;
    left += value;
    return svg("rect", { class: `seat-${index + 1}`, x, width: `${100 * value}%`, height: "100%" });
  });
  const caption = html("small", {}, `${describeChances(values)} · Estimated by ${describeModel(model)}`);
  const engine = model.hash ? model.name : `the ${model.name}`;
  const opponents = levels.map((level, index) => {
    const handicap = level <= ERRING_LEVEL_MAX ? ", with mistakes on purpose" : "";
    return level > 0 && html("small", {}, `${seatName(index + 1)} is ${engine} at level ${level} of 10${handicap}.`);
  });
  render(byId("evaluation"), svg("svg", { "aria-hidden": true }, ...parts), caption, ...opponents);
}

/**
 * @param {Step[]} steps
 * @param {number | null} shown the number of the move that is on the board in a review
 * @param {(count: number) => void} review shows the game after a number of moves
 */
export function showMoves(steps, shown, review) {
  const items = steps.map((step, index) => {
    const number = index + 1;
    const effects = describeEffects([step]);
    const attributes = {
      title: step.move,
      "aria-current": number === shown && "step",
      // One stop for the Tab key is enough: in a review, the arrow keys go on from there.
      tabindex: number === (shown || steps.length) ? 0 : -1,
    };
    const item = button(
      "",
      inView(() => review(number)),
      attributes,
    );
    const words = html("span", {}, step.words, effects && html("small", {}, effects));
    item.append(html("small", {}, `${number}`), seatIcon(step.seat), words);
    return html("li", {}, item);
  });
  render(byId("history"), ...items);
}

/** Scrolls the list of moves, but not the page, to the move on the board. */
export function scrollMoves() {
  const list = byId("history");
  const item = list.querySelector("[aria-current]");
  if (item instanceof HTMLElement) list.scrollTop = item.offsetTop - (list.clientHeight - item.offsetHeight) / 2;
  else list.scrollTop = list.querySelector("li:last-child [tabindex='0']") ? list.scrollHeight : 0;
}

/**
 * Fills in the parts of the rules that depend on the board, if there is one.
 * @param {Board} [board]
 */
export function showRules(board) {
  render(byId("rings-to-win"), `${board?.rings_to_win ?? "enough"}`);
  render(byId("territory-to-win"), `${board?.territory_to_win ?? "enough"}`);
  render(byId("line-length"), `${board?.line_length ?? "Enough"}`);
  const hexagonal = board?.hexagonal ?? true;
  render(byId("legend"), ...LEGEND.map(([piece, name]) => html("li", {}, pieceIcon(piece, hexagonal), name)));
}
