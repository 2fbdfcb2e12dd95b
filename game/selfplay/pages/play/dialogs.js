// The dialogs that start, share and load games, and list lessons and puzzles.

/** @import { Place, SavedGame } from "./types" */
import { button, byId, html, openDialog, render, typedById } from "../dom.js";
import { seatName } from "./pieces.js";
import { PLAYERS, parseGame, parsePlace, toLink, toWords } from "./saved.js";

/** @typedef {(place: Place, closed: AbortSignal) => Promise<void>} Start */

const BOARDS = {
  hex8: "Small hexagon, 61 cells",
  square8: "Small square, 8 by 8",
  square19: "Large square, 19 by 19",
  hexagonal: "Large hexagon, 469 cells",
};

/**
 * Copies the text of a field, and returns whether the browser did.
 * @param {HTMLInputElement} field
 */
async function copy(field) {
  field.select();
  // A page on plain HTTP has no `clipboard`, unless it comes from this machine.
  if (!navigator.clipboard) return document.execCommand("copy");
  const [{ status }] = await Promise.allSettled([navigator.clipboard.writeText(field.value)]);
  return status === "fulfilled";
}

/** @type {(place: Place, start: Start) => void} */
export function openSaveDialog(place, start) {
  const status = html("span", { role: "status" });
  const copyLink = async () => {
    const isCopied = await copy(typedById("link", HTMLInputElement));
    render(status, isCopied ? "Copied." : "The browser refused. Copy the selected link yourself.");
  };
  const content = [
    html("label", {}, "Link", html("input", { id: "link", readonly: true, value: toLink(place) })),
    html("p", { class: "copy" }, button("Copy link", copyLink), status),
    html(
      "label",
      {},
      "Text",
      html("textarea", { name: "text", rows: 4, spellcheck: "false" }, toWords(place).join(" ")),
    ),
    html("p", { class: "muted" }, "To load another game or a puzzle, paste it in place of the text."),
  ];
  openDialog("Share or load", content, "Load", (fields, _, closed) =>
    start(parsePlace(String(fields.get("text"))), closed),
  );
}

/** @type {(title: string, entries: {title: string, place: Place}[]) => void} */
export function openList(title, entries) {
  const dialog = typedById("list", HTMLDialogElement);
  const links = entries.map(({ title, place }) =>
    Object.assign(html("a", { href: toLink(place) }, title), { onclick: () => dialog.close() }),
  );
  render(byId("list-title"), title);
  render(byId("links"), ...links.map((link) => html("li", {}, link)));
  dialog.showModal();
}

/** @type {(name: string, options: string[][], chosen: string) => HTMLElement} */
function select(name, options, chosen) {
  const items = options.map(([value, text]) => html("option", { value, selected: value === chosen }, text));
  return html("label", {}, name, html("select", { name }, ...items));
}

/** @type {(last: SavedGame, start: Start) => void} */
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
  openDialog("New game", content, "Start", (fields, _, closed) => {
    const chosen = seats.map((name) => fields.get(name)).filter(Boolean);
    return start(parseGame(`${fields.get("Board")}_${chosen.length}p ${chosen.join(" ")}`), closed);
  });
}
