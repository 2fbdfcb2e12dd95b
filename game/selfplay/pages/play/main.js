// Opens what the address names, and connects it to the page's controls.

/** @import { Table } from "./table.js" */
/** @import { Host, Place, SavedGame } from "./types" */
import { ApiError } from "../api.js";
import { button, byId, capitalize, messageOf, render, typedById } from "../dom.js";
import { loading } from "../freshness.js";
import { recall, remember } from "../memory.js";
import { connect, fetchBoard, fetchPlayers } from "./backend.js";
import { openList, openNewGameDialog, openSaveDialog } from "./dialogs.js";
import { Exercise, extrasOf } from "./exercise.js";
import { Game } from "./game.js";
import { cellOf, focusNextStep, handleKey } from "./keyboard.js";
import { LESSON_LIST, lessonPlan, noteLessonsSeen } from "./lessons.js";
import { showRules } from "./panels.js";
import { PUZZLE_LIST, puzzlePlan } from "./puzzles.js";
import { Review } from "./review.js";
import { showProgress } from "./review-panels.js";
import { parseGame, parsePlace, toLink, toRequest, toWords } from "./saved.js";
import { ignoreSlips } from "./slips.js";
import { showBoard, showTable } from "./view.js";
import { isTooSmallToTouch, toggleZoom } from "./zoom.js";

const DEFAULT_CONFIGURATION = "hex8_2p";
/** The tab's latest game or review. Lessons and puzzles return to it, also after a reload. */
const GAME_ITEM = "riftmesh-game";

/** @type {Table | undefined} */
let current;
/** Counts the places that were asked for, so that only the latest one opens. */
let requests = 0;
/** True while the address may already name a place that is not shown yet. */
let isOpening = false;
/** What went wrong when a place was last opened. */
let fault = "";
/** @type {string | undefined} The link that has failed through no fault of its own. */
let failedLink;
/** The place that was on the page then. The failed link stays in the address bar until that changes. */
let linkAtFailure = "";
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
  warns: () => typedById("warns", HTMLInputElement).checked,
  returnToGame: () => openAddress(recall("sessionStorage", GAME_ITEM) ?? "", { isNew: true }),
};

const lastGame = () => parseGame(recall("sessionStorage", GAME_ITEM) ?? DEFAULT_CONFIGURATION);

/** @param {unknown} error */
function showFailure(error) {
  fault = messageOf(error);
  if (current) show();
  else render(byId("notice"), fault, retryButton());
}

function retryButton() {
  const link = failedLink;
  return link !== undefined && button("Try again", () => openAddress(link));
}

/** Keeps the place in the address bar. Some browsers refuse many changes in a row, so a refused one is repeated. */
function writeAddress() {
  clearTimeout(addressTimer);
  if (!current || isOpening || location.href === toLink(current.place)) return;
  if (failedLink && toLink(current.place) === linkAtFailure) return;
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
  if ("moves" in place) remember("sessionStorage", GAME_ITEM, toWords(place).join(" "));
  showTable(table, () => openSaveDialog(table.place, start));
  const dismiss = () => {
    [fault, failedLink] = ["", undefined];
    show();
  };
  const remedy = error ? button("Try again", () => table.repeat()) : fault && button("Close", dismiss);
  render(byId("notice"), error || fault, !error && retryButton(), remedy);
  writeAddress();
  const step = `${board.position} ${entry.picked} ${byId("choices").textContent}`;
  if (table.isLoading || step === shownStep) return;
  shownStep = step;
  // The arrow keys step through a review, until the focus is on the board.
  const isBrowsing = table instanceof Review && !table.isGuessing && document.activeElement === document.body;
  if (lastInput === "keyboard" && !isBrowsing) focusNextStep();
}

/**
 * Returns the table of a place, and the server's complaint about a move that it has left out.
 * @type {(place: Place, partial?: boolean) => Promise<[Table, string | undefined]>}
 */
async function load(place, partial) {
  if (!("moves" in place)) {
    const plan = "lesson" in place ? lessonPlan(place.lesson) : puzzlePlan(place.puzzle);
    const board = await fetchBoard({ ...toRequest(plan.game), ...extrasOf(plan), positions: true });
    return [new Exercise(plan, board, host), undefined];
  }
  const options = { warnings: host.warns(), positions: true, partial };
  const board = await fetchBoard({ ...toRequest(place), ...options });
  if (place.review === undefined) return [new Game(place, board, host), board.error];
  const trunk = board.history.slice(0, place.review).map(({ move }) => move);
  const moves = place.variation?.length ? [...trunk, ...place.variation] : undefined;
  const branch = moves && (await fetchBoard({ ...toRequest(place, moves), ...options }));
  return [new Review(place, board, host, branch), board.error ?? branch?.error];
}

/** @param {boolean} value */
function markOpening(value) {
  isOpening = value;
  render(byId("opening"), value && loading());
}

/**
 * Replaces what is on the page, unless the server refuses the new game.
 * @param {Place} place
 * @param {{isNew?: boolean, partial?: boolean, closed?: AbortSignal}} [options] `isNew` adds an entry to the browser's
 *   history, `partial` accepts a game up to its first bad move, and `closed` tells that the person no longer waits
 */
async function open(place, { isNew, partial, closed } = {}) {
  const request = ++requests;
  const stopOpening = () => request === requests && markOpening(false);
  markOpening(true);
  closed?.addEventListener("abort", stopOpening);
  const loaded = load(place, partial).finally(stopOpening);
  await Promise.allSettled([loaded]);
  if (request !== requests || closed?.aborted) return;
  const [table, error] = await loaded;
  current?.close();
  current = table;
  failedLink = undefined;
  fault = error ? `${capitalize(error)}. The game goes on from before that move.` : "";
  if (isNew) history.pushState(null, "", toLink(table.place));
  if ("lesson" in place) noteLessonsSeen();
  scrollTo(0, 0);
  table.resume();
}

/** @type {(place: Place, closed?: AbortSignal) => Promise<void>} */
const start = (place, closed) => open(place, { isNew: true, closed });

/** Returns a configuration for which there is a trained network, if there is one. */
async function firstConfiguration() {
  const trained = (await fetchPlayers()).players.filter(({ hash }) => hash).map(({ configuration }) => configuration);
  return trained.includes(DEFAULT_CONFIGURATION) ? DEFAULT_CONFIGURATION : (trained.at(0) ?? DEFAULT_CONFIGURATION);
}

/** @type {(hash: string, options?: {isNew?: boolean}) => Promise<void>} */
async function openAddress(hash, { isNew } = {}) {
  try {
    await open(hash ? parsePlace(hash) : parseGame(await firstConfiguration()), { isNew, partial: true });
  } catch (error) {
    const isLinkSound = error instanceof ApiError && (error.status === 401 || error.status >= 500);
    [failedLink, linkAtFailure] = [isLinkSound ? hash : undefined, current ? toLink(current.place) : ""];
    markOpening(false);
    showFailure(error);
  }
}

function connectControls() {
  const rules = typedById("rules", HTMLDialogElement);
  byId("new").onclick = () => openNewGameDialog(lastGame(), start);
  byId("learn").onclick = () => openList("Lessons", LESSON_LIST);
  byId("puzzles").onclick = () => openList("Puzzles", PUZZLE_LIST);
  byId("close-list").onclick = () => typedById("list", HTMLDialogElement).close();
  byId("warns").onchange = () => current?.refresh();
  byId("show-rules").onclick = () => {
    showRules(current?.board);
    rules.showModal();
  };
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
  addEventListener("keygiven", (event) => {
    if (!current?.error) return;
    // A reload would lose the move that was refused.
    event.preventDefault();
    current.repeat();
  });
  ignoreSlips();
}

connectControls();
markOpening(true);
const isConnected = await connect();
markOpening(isConnected);
if (isConnected) {
  // An answer for the old game may rewrite the address before this event arrives, so only the event has the new one.
  window.onhashchange = ({ newURL }) => openAddress(new URL(newURL).hash);
  await openAddress(location.hash);
}
