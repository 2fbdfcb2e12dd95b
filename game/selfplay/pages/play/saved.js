// Writes and reads games, lessons and puzzles as text and as links.

/** @import { BoardRequest, Place, SavedGame } from "./types" */

/** The players of a game that names none: a person, and the lowest level that makes no mistakes on purpose. */
export const DEFAULT_LEVEL = 7;
/** The word for each level in a saved game. */
export const PLAYERS = ["person", ...Array.from({ length: 10 }, (_, index) => `level${index + 1}`)];
const PAUSED = "paused";

/** @type {(place: Place) => string[]} */
export function toWords(place) {
  if ("lesson" in place) return [`lesson${place.lesson}`];
  if ("puzzle" in place) return place.puzzle.split(" ");
  const { configuration, levels, isPaused, start, moves, review, variation = [] } = place;
  return [
    configuration,
    ...levels.map((level) => PLAYERS[level]),
    ...(isPaused ? [PAUSED] : []),
    ...(start ? [start] : []),
    ...moves,
    ...(review === undefined ? [] : [`review${review}`, ...variation]),
  ];
}

/** @param {Place} place */
export const toLink = (place) => new URL(`#${toWords(place).join("/")}`, location.href).href;

/** @type {(game: SavedGame, moves?: string[]) => BoardRequest} */
export const toRequest = (game, moves = game.moves) => ({
  configuration: game.configuration,
  start: game.start,
  moves,
});

/**
 * Returns a text, or what follows the `#` of a link. Mail and chat programs escape the punctuation of moves in links.
 * @param {string} text
 */
const plain = (text) => text.slice(text.indexOf("#") + 1).replace(/%[2-7][\da-f]/gi, decodeURIComponent);

/**
 * Reads a lesson, a game, or a puzzle as `riftmesh tactics make` prints it.
 * @type {(text: string) => Place}
 */
export function parsePlace(text) {
  const trimmed = plain(text).trim();
  const lesson = trimmed.match(/^lesson(\d+)$/);
  if (lesson) return { lesson: Number(lesson[1]) };
  const puzzle = trimmed.match(/^([a-z-]+)[\s/]+(RR1;\S+)$/);
  return puzzle ? { puzzle: `${puzzle[1]} ${puzzle[2]}` } : parseGame(text);
}

/**
 * Reads a game's text or link: the configuration, optionally a player for each seat and a first position, the moves,
 * and optionally the place of its review with a variation. The server checks the position and the moves.
 * @param {string} text
 * @returns {SavedGame}
 */
export function parseGame(text) {
  const seats = Number(plain(text).match(/^[\s/]*[^\s/]*_([2-4])p(?![^\s/])/)?.[1]);
  if (!seats) throw new Error("a saved game begins with its board and number of players, such as hex8_2p");
  // A position has slashes of its own, the last of them between the seats' territories.
  const word = new RegExp(`RR1(?:;[^;\\s]*){12};[\\d,-]*(?:/[\\d,-]*){${seats - 1}}|[^\\s/]+`, "g");
  const [configuration = "", ...words] = plain(text).match(word) ?? [];
  const namesPlayers = /^(person|level)/.test(words[0] ?? "");
  const levels = namesPlayers
    ? words.splice(0, seats).map((word) => PLAYERS.indexOf(word))
    : Array.from({ length: seats }, (_, index) => (index ? DEFAULT_LEVEL : 0));
  if (levels.length < seats || levels.includes(-1)) {
    throw new Error(`this board needs ${seats} players, each "person" or "level1" to "level10"`);
  }
  const isPaused = words[0] === PAUSED && Boolean(words.shift());
  const start = words[0]?.startsWith("RR1;") ? words.shift() : undefined;
  const game = { configuration, levels, isPaused, start, moves: words };
  const at = words.findIndex((word) => /^review\d{1,5}$/.test(word));
  if (at < 0) return game;
  const review = Number(words[at].replace("review", ""));
  return { ...game, moves: words.slice(0, at), review, variation: words.slice(at + 1) };
}
