// Opens what the address names, and connects it to the page's controls.

/** @import { Table } from "./table.js" */
/** @import { Host, Place, SavedGame } from "./types" */
import { button, byId, capitalize, messageOf, render, typedById } from "../dom.js";
import { connect, fetchBoard, fetchPlayers } from "./backend.js";
import { openNewGameDialog, openSaveDialog } from "./dialogs.js";
import { Game } from "./game.js";
import { cellOf, focusNextStep, handleKey } from "./keyboard.js";
import { Lesson, lessonGame } from "./lessons.js";
import { showRules } from "./panels.js";
import { Review } from "./review.js";
import { showProgress } from "./review-panels.js";
import { parseGame, parsePlace, toLink } from "./saved.js";
import { showBoard, showTable } from "./view.js";
import { isTooSmallToTouch, toggleZoom } from "./zoom.js";

const DEFAULT_CONFIGURATION = "hex8_2p";

/** @type {Table | undefined} */
let current;
/** @type {SavedGame | undefined} The latest game or review, to which the lessons return. */
let lastGame;
/** Counts the places that were asked for, so that only the latest one opens. */
let requests = 0;
/** What went wrong when a place was last opened. */
let fault = "";
let lastInput = "mouse";
/** Identifies the step that was last shown, so that the focus moves only when a new one begins. */
let shownStep = "";
/** @type {number | undefined} */
let addressTimer;

/** @type {Host} */
const host = {
  show,
  showProgress: () => current instanceof Review && showProgress(current),
  open: (place) => open(place).catch(showFailure),
  start: (place) => start(place).catch(showFailure),
  leaveLessons: () => (lastGame ? host.start(lastGame) : openAddress("")),
};

/** @param {unknown} error */
function showFailure(error) {
  fault = messageOf(error);
  if (current) show();
  else render(byId("notice"), fault);
}

/** Keeps the place in the address bar. Some browsers refuse many changes in a row, so a refused one is repeated. */
function writeAddress() {
  clearTimeout(addressTimer);
  if (!current || location.href === toLink(current.place)) return;
  addressTimer = setTimeout(writeAddress, 1000);
  try {
    history.replaceState(null, "", toLink(current.place));
  } catch (error) {
    if (!(error instanceof DOMException && error.name === "SecurityError")) throw error;
  }
}

function show() {
  const table = current;
  if (!table) return;
  const { place, error, board, entry } = table;
  if (!("lesson" in place)) lastGame = place;
  showTable(table, () => lastGame && openSaveDialog(lastGame, start));
  const dismiss = () => {
    fault = "";
    show();
  };
  const remedy = error ? button("Try again", () => table.resume()) : fault && button("Close", dismiss);
  render(byId("notice"), error || fault, remedy);
  writeAddress();
  const step = `${board.position} ${entry.picked} ${byId("choices").textContent}`;
  if (table.isLoading || step === shownStep) return;
  shownStep = step;
  // The arrow keys step through a review, until the focus is on the board.
  const isBrowsing = table instanceof Review && !table.isGuessing && document.activeElement === document.body;
  if (lastInput === "keyboard" && !isBrowsing) focusNextStep();
}

/**
 * Replaces what is on the page, unless the server refuses the new game.
 * @param {Place} place
 * @param {{isNew?: boolean, partial?: boolean}} [options] `isNew` adds an entry to the browser's history, and `partial`
 *   accepts a game up to its first bad move
 */
async function open(place, { isNew, partial } = {}) {
  const request = ++requests;
  const saved = "lesson" in place ? lessonGame(place.lesson) : place;
  const board = await fetchBoard({ configuration: saved.configuration, moves: saved.moves, positions: true, partial });
  if (request !== requests) return;
  const Kind = saved.review === undefined ? Game : Review;
  const table = "lesson" in place ? new Lesson(place.lesson, board, host) : new Kind(saved, board, host);
  current?.close();
  current = table;
  fault = board.error ? `${capitalize(board.error)}. The game goes on from before that move.` : "";
  if (isNew) history.pushState(null, "", toLink(table.place));
  showRules(board);
  scrollTo(0, 0);
  table.resume();
}

/** @param {Place} place */
const start = (place) => open(place, { isNew: true });

/** Returns a configuration for which there is a trained network, if there is one. */
async function firstConfiguration() {
  const trained = (await fetchPlayers()).players.filter(({ hash }) => hash).map(({ configuration }) => configuration);
  return trained.includes(DEFAULT_CONFIGURATION) ? DEFAULT_CONFIGURATION : (trained.at(0) ?? DEFAULT_CONFIGURATION);
}

/** @param {string} hash */
async function openAddress(hash) {
  try {
    await open(hash ? parsePlace(hash) : parseGame(await firstConfiguration()), { partial: true });
  } catch (error) {
    showFailure(error);
  }
}

function connectControls() {
  const rules = typedById("rules", HTMLDialogElement);
  byId("new").onclick = () => openNewGameDialog(lastGame ?? parseGame(DEFAULT_CONFIGURATION), start);
  byId("learn").onclick = () => {
    byId("learn").blur();
    host.start({ lesson: 1 });
  };
  byId("show-rules").onclick = () => rules.showModal();
  byId("close-rules").onclick = () => rules.close();
  byId("board").onclick = ({ target }) => {
    const cell = cellOf(target);
    if (cell === null) return;
    if (lastInput !== "touch" || !isTooSmallToTouch()) return current?.pick(cell);
    toggleZoom(cell);
    show();
  };
  for (const type of ["pointerover", "pointerleave", "focusin"]) {
    byId("choices").addEventListener(type, ({ target }) => {
      if (current && target instanceof Element) showBoard(current, target.getAttribute("data-move"));
    });
  }
  document.onpointerdown = ({ pointerType }) => {
    lastInput = pointerType;
  };
  document.onkeydown = (event) => {
    lastInput = "keyboard";
    if (current) handleKey(current, event);
  };
  window.onresize = show;
}

connectControls();
if (await connect()) {
  // An answer for the old game may rewrite the address before this event arrives, so only the event has the new one.
  window.onhashchange = ({ newURL }) => openAddress(new URL(newURL).hash);
  await openAddress(location.hash);
}
