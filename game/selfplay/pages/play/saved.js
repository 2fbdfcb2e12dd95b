// Sets up new games, and saves and loads them as text and as links.

/** @import { Place, SavedGame } from "./types" */
import { html, openDialog } from "../dom.js";
import { seatName } from "./pieces.js";

/** The players of a game that names none: a person, and the lowest level that makes no mistakes on purpose. */
const DEFAULT_LEVELS = [0, 7, 7, 7];
const BOARDS = {
  hex8: "Small hexagon, 61 cells",
  square8: "Small square, 8 by 8",
  square19: "Large square, 19 by 19",
  hexagonal: "Large hexagon, 469 cells",
};
/** The word for each level in a saved game. */
const PLAYERS = ["person", ...Array.from({ length: 10 }, (_, index) => `level${index + 1}`)];

/** @param {SavedGame} game */
const toWords = ({ configuration, levels, moves, review }) => [
  configuration,
  ...levels.map((level) => PLAYERS[level]),
  ...moves,
  ...(review === undefined ? [] : [`review${review}`]),
];

/** @param {Place} place */
export const toLink = (place) =>
  new URL(`#${"lesson" in place ? `lesson${place.lesson}` : toWords(place).join("/")}`, location.href).href;

/** @type {(hash: string) => Place} */
export function parsePlace(hash) {
  const lesson = hash.match(/^#lesson(\d+)$/);
  return lesson ? { lesson: Number(lesson[1]) } : parseGame(hash);
}

/**
 * Reads a game's text or link: the configuration, optionally a player for each seat, the moves, and optionally the
 * place of its review. The server checks the board and the moves.
 * @param {string} text
 * @returns {SavedGame}
 */
export function parseGame(text) {
  // Mail and chat programs escape the punctuation of moves in links.
  const plain = text.slice(text.indexOf("#") + 1).replace(/%[2-7][\da-f]/gi, decodeURIComponent);
  const [configuration = "", ...words] = plain.split(/[\s/]+/).filter(Boolean);
  const seats = Number(configuration.match(/_([2-4])p$/)?.[1]);
  if (!seats) throw new Error("a saved game begins with its board and number of players, such as hex8_2p");
  const namesPlayers = /^(person|level)/.test(words[0] ?? "");
  const levels = namesPlayers
    ? words.splice(0, seats).map((word) => PLAYERS.indexOf(word))
    : DEFAULT_LEVELS.slice(0, seats);
  if (levels.length < seats || levels.includes(-1)) {
    throw new Error(`this board needs ${seats} players, each "person" or "level1" to "level10"`);
  }
  const review = words.at(-1)?.match(/^review(\d{1,5})$/);
  if (!review) return { configuration, levels, moves: words };
  return { configuration, levels, moves: words.slice(0, -1), review: Number(review[1]) };
}

/** @type {(game: SavedGame, start: (game: SavedGame) => Promise<void>) => void} */
export function openSaveDialog(game, start) {
  const text = html("textarea", { name: "text", rows: 6, spellcheck: "false" }, toWords(game).join(" "));
  const content = [
    html("label", {}, "Link", html("input", { readonly: true, value: toLink(game) })),
    html("label", {}, "Text", text),
    html(
      "p",
      { class: "muted" },
      "Copy either one to keep or send this game. To load another, paste it in place of the text.",
    ),
  ];
  openDialog("Share or load", content, "Load", (fields) => start(parseGame(String(fields.get("text")))));
}

/** @type {(name: string, options: string[][], chosen: string) => HTMLElement} */
function select(name, options, chosen) {
  const items = options.map(([value, text]) => html("option", { value, selected: value === chosen }, text));
  return html("label", {}, name, html("select", { name }, ...items));
}

/** @type {(last: SavedGame, start: (game: SavedGame) => Promise<void>) => void} */
export function openNewGameDialog({ configuration, levels }, start) {
  const players = PLAYERS.map((word, level) => [word, level ? `Engine, level ${level}` : "Person"]);
  const seats = [1, 2, 3, 4].map(seatName);
  const content = [
    select("Board", Object.entries(BOARDS), configuration.split("_")[0]),
    ...seats.map((name, index) =>
      select(name, index < 2 ? players : [["", "Nobody"], ...players], PLAYERS[levels[index]]),
    ),
    html("p", { class: "muted" }, "Levels 1 to 6 make mistakes on purpose. Level 10 is the strongest."),
  ];
  openDialog("New game", content, "Start", (fields) => {
    const chosen = seats.map((name) => fields.get(name)).filter(Boolean);
    return start(parseGame(`${fields.get("Board")}_${chosen.length}p ${chosen.join(" ")}`));
  });
}
