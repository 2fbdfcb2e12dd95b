// Writes and reads games as text and as links.

/** @import { Place, SavedGame } from "./types" */

/** The players of a game that names none: a person, and the lowest level that makes no mistakes on purpose. */
const DEFAULT_LEVELS = [0, 7, 7, 7];
/** The word for each level in a saved game. */
export const PLAYERS = ["person", ...Array.from({ length: 10 }, (_, index) => `level${index + 1}`)];

/** @param {SavedGame} game */
export const toWords = ({ configuration, levels, moves, review }) => [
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
