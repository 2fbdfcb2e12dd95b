// The copies of files and the stored games: what `data risk` and `data list` print.

/** @import { Source } from "./sources.js" */
/** @import { Context, GameTotals, Risk } from "./types" */
import { html } from "../dom.js";
import { byteSize, count, counted } from "../format.js";
import { footer, paged } from "./lists.js";
import { nodeLink } from "./nodes.js";
import { actions, badge, card, joined, link, loaded, meter, table, titleCard } from "./parts.js";
import { problemsCard, problemsOf } from "./problems.js";
import { RARELY, watch } from "./sources.js";

const CARD_ROWS = 5;

/**
 * The leader goes through all files for this.
 * @type {() => Source<Risk>}
 */
const watchRisk = () => watch("v1/files/risk", RARELY);

/** @param {Context["status"]} status */
const fileProblems = (status) => problemsOf(status).filter(({ code }) => /^(data|backup)-/.test(code ?? ""));

/** @type {(risk: Risk, status: Context["status"]) => HTMLElement} */
function verdict({ configurations, checkpoints, stores }, status) {
  const losses = configurations.map(({ configuration, lost_window_rows, lost_old_rows, lost_networks }) => {
    const rows = lost_window_rows + lost_old_rows;
    const lost = [rows && counted(rows, "row"), lost_networks.length && counted(lost_networks.length, "network")];
    return `${lost.filter(Boolean).join(" and ")} of ${configuration}`;
  });
  const lost = joined(...losses, checkpoints && counted(checkpoints, "checkpoint"));
  if (lost) return html("p", { class: "lead failure" }, `No running node has ${lost}.`);
  const remarks = [
    "No file is lost.",
    fileProblems(status).some(({ code }) => code === "data-at-risk") && "Some have too few copies.",
    stores.filter(({ is_up }) => is_up).length === 1 && "Only one store is up.",
  ];
  return html("p", { class: "lead" }, remarks.filter(Boolean).join(" "));
}

/** @param {Risk["stores"]} stores */
const storeTable = (stores) =>
  table(
    ["Store|name", "|text", "Zone|wide", "Files|number", "Size"],
    stores.map(({ node, name, zone, is_up, files, bytes, budget }) => [
      node,
      nodeLink(node, name),
      !is_up && badge("critical", "down"),
      zone,
      count(files),
      budget ? meter(`${byteSize(bytes)} of ${byteSize(budget)}`, bytes, budget) : byteSize(bytes),
    ]),
    "No node stores copies.",
  );

/** @param {Context} context */
export function filesCard({ status }) {
  const contents = loaded(watchRisk(), (risk) => [
    verdict(risk, status),
    storeTable(risk.stores.slice(0, CARD_ROWS)),
    risk.stores.length > CARD_ROWS && footer({}, `${CARD_ROWS} of ${count(risk.stores.length)}`, null),
  ]);
  return card("Copies of files", [actions(link("All files", "files"))], contents);
}

/** @param {Context} context */
export function filesView({ status, options }) {
  /** @type {Source<GameTotals[]>} */
  const totals = watch("v1/data?read=stale", RARELY);
  const problems = fileProblems(status);
  const games = loaded(totals, (all) =>
    table(
      [
        "Configuration|text",
        "Games|number",
        "Rows|number wide",
        "Rows available|number",
        "Files|number wide",
        "Size|number",
      ],
      all.map(({ configuration, games, rows, rows_available, files, bytes_listed }) => [
        configuration,
        link(configuration, "learning", configuration),
        ...[games, rows, rows_available, files].map((number) => count(number)),
        byteSize(bytes_listed),
      ]),
      "No games yet.",
    ),
  );
  const stores = loaded(watchRisk(), (risk) => [verdict(risk, status), ...paged(risk.stores, options, storeTable)]);
  return [titleCard("Copies of files", [], stores), problemsCard(problems), card("Games", [], games)];
}
