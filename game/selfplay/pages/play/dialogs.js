// The dialogs that start, share and load games.

/** @import { SavedGame } from "./types" */
import { html, openDialog } from "../dom.js";
import { seatName } from "./pieces.js";
import { PLAYERS, parseGame, toLink, toWords } from "./saved.js";

const BOARDS = {
  hex8: "Small hexagon, 61 cells",
  square8: "Small square, 8 by 8",
  square19: "Large square, 19 by 19",
  hexagonal: "Large hexagon, 469 cells",
};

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
