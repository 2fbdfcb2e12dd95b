// Connects the game to the page.

/** @import { SavedGame } from "./types" */
import { byId, messageOf, render } from "../dom.js";
import { connect, fetchBoard, fetchPlayers } from "./backend.js";
import { drawBoard } from "./board.js";
import { Game } from "./game.js";
import { cellOf, focusNextStep, handleKey } from "./keyboard.js";
import { showPanels, showRules } from "./panels.js";
import { openNewGameDialog, openSaveDialog, parseGame, toLink } from "./saved.js";

const DEFAULT_CONFIGURATION = "hex8_2p";

/** @type {Game | undefined} */
let current;
let usesKeyboard = false;
/** Identifies the step that was last shown, so that the focus moves only when a new one begins. */
let shownStep = "";

/**
 * @param {Game} game
 * @param {string | null} [preview] the only move whose area is to be shaded
 */
function showBoard({ board, candidates, nextPicks, picked, hint }, preview) {
  const marks = {
    target: nextPicks.map(({ cell }) => cell),
    picked: board.anchor === null ? picked : [board.anchor, ...picked],
    area: candidates.filter(({ move }) => !preview || move === preview).flatMap(({ area }) => area),
    hinted: hint?.path ?? [],
  };
  const lastRound = board.history.slice(board.history.findLastIndex(({ seat }) => seat === board.to_move) + 1);
  const cursor = marks.target.at(0) ?? 0;
  const arrows = board.winner ? [] : lastRound;
  render(byId("board"), drawBoard(board, marks, hint ? [hint] : arrows, cursor));
}

/** @param {Game} game */
function show(game) {
  showBoard(game);
  showPanels(game);
  if (location.href !== toLink(game)) history.replaceState(null, "", toLink(game));
  const step = `${game.board.position} ${game.picked}`;
  if (usesKeyboard && step !== shownStep) focusNextStep();
  shownStep = step;
}

/** @param {Game} game */
function connectControls(game) {
  byId("undo").onclick = () => game.undo();
  byId("hint").onclick = () => game.showHint();
  byId("pause").onclick = () => game.togglePause();
  byId("save").onclick = () => openSaveDialog(game, start);
  byId("board").onclick = ({ target }) => {
    const cell = cellOf(target);
    if (cell !== null) game.pick(cell);
  };
  document.onkeydown = (event) => {
    usesKeyboard = true;
    handleKey(game, event);
  };
}

/**
 * Replaces the current game, unless the server refuses the new one.
 * @param {SavedGame} saved
 */
async function start(saved) {
  const board = await fetchBoard({ configuration: saved.configuration, moves: saved.moves });
  current?.stop();
  current = new Game(saved, board, show);
  connectControls(current);
  showRules(board);
  byId("main").hidden = false;
  current.advance();
}

/** Returns a configuration for which the server has a trained network, if there is one. */
async function firstConfiguration() {
  const { players } = await fetchPlayers();
  return players.find(({ hash }) => hash)?.configuration ?? DEFAULT_CONFIGURATION;
}

/** @param {string} hash */
async function startFromAddress(hash) {
  try {
    await start(parseGame(hash || (await firstConfiguration())));
  } catch (error) {
    render(byId("notice"), messageOf(error));
  }
}

byId("new").onclick = () => openNewGameDialog(current ?? parseGame(DEFAULT_CONFIGURATION), start);
byId("zoom").onclick = () => byId("zoom").setAttribute("aria-pressed", `${byId("board").classList.toggle("zoomed")}`);
document.onpointerdown = () => {
  usesKeyboard = false;
};
for (const type of ["pointerover", "pointerleave", "focusin"]) {
  byId("choices").addEventListener(type, ({ target }) => {
    if (current && target instanceof Element) showBoard(current, target.getAttribute("data-move"));
  });
}
if (await connect()) {
  // An answer for the old game may rewrite the address before this event arrives, so only the event has the new one.
  window.onhashchange = ({ newURL }) => startFromAddress(new URL(newURL).hash);
  await startFromAddress(location.hash);
}
