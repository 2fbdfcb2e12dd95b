// Shows a game, a review or an exercise on the page.

/** @import { Table } from "./table.js" */
/** @import { Action } from "./types" */
import { byId, render } from "../dom.js";
import { animateStep, stopAnimations } from "./animation.js";
import { drawBoard } from "./board.js";
import { Exercise } from "./exercise.js";
import { Game } from "./game.js";
import { actionButton, scrollMoves, showEvaluation, showMoves, showPrompt, showScores } from "./panels.js";
import { Review } from "./review.js";
import { showReview } from "./review-panels.js";
import { canZoom, fitBoard, isZoomed, keepInView, toggleZoom } from "./zoom.js";

/** What was shown last, so that only changes animate and scroll. */
let shown = { position: "", centre: -1 };

/**
 * Returns the cell where the play is.
 * @param {Table} table
 */
function centreOfPlay({ board, entry, steps, suggestions }) {
  const hint = suggestions
    .find(({ kind, label }) => kind === "best" && (!label || label === "better"))
    ?.move.path.at(-1);
  const last = steps.findLast(({ path }) => path.length)?.path.at(-1);
  return hint ?? entry.picked.at(-1) ?? board.anchor ?? last ?? Math.floor(board.cells.length / 2);
}

/**
 * @param {Table} table
 * @param {string | null} [preview] the only move whose area is to be hatched
 */
export function showBoard(table, preview) {
  const { board, entry, suggestions, recentSteps, isLoading } = table;
  const review = table instanceof Review ? table : null;
  const target = isLoading ? [] : entry.targets;
  const previewed = entry.candidates.filter(({ move }) => move === preview);
  const area = (previewed.length ? previewed : entry.candidates).flatMap((choice) => choice.area);
  // A line or region is picked as a whole.
  const picked = entry.picked.length === 1 && area.includes(entry.picked[0]) ? [] : entry.picked;
  const marks = {
    target,
    // Nearly every cell can take a ring, so those are only lit, and the other targets are marked more strongly.
    // A review has enough on the board without that.
    lit: entry.isPlacing && !entry.hasBegun && (!review || review.isGuessing) ? entry.targets : [],
    next: entry.isPlacing ? [] : entry.targets,
    risky: entry.riskyTargets,
    picked: board.anchor === null ? picked : [board.anchor, ...picked],
  };
  const spokenOf = [
    ...(review ? [] : suggestions.filter(({ kind }) => kind === "best" || table.obstacle).map(({ move }) => move)),
    ...(review?.namedMoves ?? []),
  ];
  const drawing = drawBoard(board, {
    marks,
    area,
    wall: board.last_region?.wall ?? [],
    named: [...spokenOf.flatMap(({ path }) => path), ...entry.namedCells],
    recent: recentSteps,
    suggestions,
    territory: review?.territory,
    last: table.steps.at(-1),
  });
  render(byId("board"), drawing);
}

/** @type {(table: Table, share: () => void) => Action[]} */
function commonTools(table, share) {
  const zoom = () => {
    toggleZoom(centreOfPlay(table));
    table.host.show();
  };
  return [
    ...(canZoom() ? [{ label: isZoomed() ? "Fit" : "Zoom", shortcut: "Z", run: zoom }] : []),
    ...("lesson" in table.place ? [] : [{ label: "Share", run: share }]),
  ];
}

/** @param {Table} table */
function showSide(table) {
  const { board, levels, steps } = table;
  const isAlone = levels.filter((level) => !level).length === 1;
  const players = levels.map((level) => (level ? `level ${level}` : isAlone ? "you" : ""));
  showScores(board, players);
  // The old prompt stays while a move is on its way, which avoids flicker.
  if (!table.isLoading)
    showPrompt(table, table instanceof Exercise ? table.seat : (board.to_move ?? board.winner ?? 1));
  byId("prompt").ariaBusy = table.isLoading ? "true" : null;
  byId("turn").className = table instanceof Game && board.winner ? `card won seat-${board.winner}` : "card";
  byId("outlook").hidden = !(table instanceof Game && board.to_move);
  if (table instanceof Game) {
    showEvaluation(table);
    showMoves(steps, null, (review) => table.host.start({ ...table.saved, review }));
  } else if (table instanceof Review) {
    showReview(table);
    showMoves(table.game, table.cursor, (count) => table.seek(count));
  }
}

/** @type {(table: Table, share: () => void) => void} */
export function showTable(table, share) {
  const { board, steps } = table;
  const main = byId("main");
  main.hidden = false;
  main.className = table instanceof Review ? "review" : table instanceof Exercise ? "exercise" : "game";
  render(byId("goal"), table.goal);
  const hasMoved = board.position !== shown.position;
  if (hasMoved) stopAnimations();
  showBoard(table);
  showSide(table);
  fitBoard();
  render(byId("tools"), ...[...table.tools, ...commonTools(table, share)].map((tool) => actionButton(tool)));
  const [last, centre] = [steps.at(-1), centreOfPlay(table)];
  if (hasMoved && last?.before === shown.position) animateStep(board.cells, last);
  if (hasMoved) scrollMoves();
  if (centre !== shown.centre) keepInView(centre);
  shown = { position: board.position, centre };
}
