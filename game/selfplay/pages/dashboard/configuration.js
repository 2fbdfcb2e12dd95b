// One configuration: its curves, its latest models, its ratings and what `learn show` prints.

/** @import { Curve } from "../curves.js" */
/** @import { Source } from "./sources.js" */
/** @import { Context, Model, Progress, Rating, Ratings } from "./types" */
import { intervalBar } from "../chart.js";
import { curveCharts, curveOptions, Z_95 } from "../curves.js";
import { html } from "../dom.js";
import { count, counted } from "../format.js";
import { changeOptions } from "./address.js";
import { networkButton } from "./download.js";
import { conditionOf } from "./learning.js";
import { footer } from "./lists.js";
import { modelLink, modelTable } from "./models.js";
import { actions, badge, card, details, fields, joined, link, loaded, muted, table, titleCard } from "./parts.js";
import { problemsCard, problemsOf } from "./problems.js";
import { HOURLY, RARELY, SOMETIMES, watch } from "./sources.js";

const ROWS_SHOWN = 8;
/** @type {Record<string, string>} The sources of a setting other than the preset. */
const SOURCES = { configuration: "set here", all: "set for all", "start-option": "from the first start" };
/** The settings whose automatic value follows from a share of the time, which only a learning configuration has. */
const SIZED_BY_SHARE = ["games", "job-time"];

/** @type {(configuration: string) => Source<Ratings>} */
export const watchRatings = (configuration) =>
  watch(`v1/ratings/${encodeURIComponent(configuration)}?read=stale`, RARELY);

/**
 * True if a rating is mostly luck, or no games connect the player to the others, as `ratings` judges it.
 * @param {Rating} rating
 */
const isGuess = ({ games, elo_error }) => elo_error > 3000 || (games < 20 && elo_error > 0);

/** @type {(elo: number, error: number) => string} */
const withMargin = (elo, error) => `${count(Math.round(elo) || 0)} ± ${count(Math.round(Z_95 * error))}`;

/** @type {(configuration: string, ratings: Ratings) => HTMLElement} */
export function ratingTable(configuration, { reference = "random", players }) {
  const intervals = players.map(({ elo, elo_error }) => [elo - Z_95 * elo_error, elo + Z_95 * elo_error]);
  const ends = intervals.filter((_, at) => !isGuess(players[at])).flat();
  const range = [Math.min(0, ...ends), Math.max(0, ...ends)];
  const budgeted = (/** @type {string} */ name) => name.replace("@", ", budget ");
  const wins = (/** @type {Rating["against_random"]} */ { wins, games }) =>
    games && `${count(wins)} of ${count(games)}`;
  return table(
    [
      "Player|text",
      `Elo over ${reference}|number`,
      "|curve",
      "Over the champion|number wide",
      "Games|number wide",
      "Beats random|number wide",
      "Beats two-turn|number wide",
    ],
    players.map((row, at) => [
      row.name,
      row.number ? modelLink(configuration, row.number, budgeted(row.name)) : budgeted(row.name),
      withMargin(row.elo, row.elo_error),
      isGuess(row) ? html("small", {}, "few games") : intervalBar(row.elo, intervals[at], range),
      row.over_champion && withMargin(...row.over_champion),
      count(row.games),
      wins(row.against_random),
      wins(row.against_two_turn),
    ]),
    "No match yet.",
  );
}

/** @param {string} configuration */
function modelsCard(configuration) {
  /** @type {Source<Model[]>} */
  const source = watch(`v1/models?read=stale&configuration=${encodeURIComponent(configuration)}`, RARELY);
  const contents = loaded(source, (models) => [
    modelTable(models.filter((model, at) => at < ROWS_SHOWN || model.champion)),
    models.length > ROWS_SHOWN && footer({}, `The champion and the newest ${ROWS_SHOWN} of ${models.length}`, null),
  ]);
  return card("Models", [actions(link("All models", "models", "", { configuration }))], contents);
}

/** @param {string} configuration */
function ratingsCard(configuration) {
  const contents = loaded(watchRatings(configuration), ({ reference, players }) => {
    const ranked = players.toSorted((a, b) => Number(isGuess(a)) - Number(isGuess(b)));
    const shown = ranked.filter(({ number, champion }, at) => at < ROWS_SHOWN || champion || !number);
    const summary = `The best, the champion and the baselines: ${shown.length} of ${count(players.length)}`;
    const rows = ratingTable(configuration, { reference, players: shown });
    return [rows, shown.length < players.length && footer({}, summary, null)];
  });
  return ratingCard(contents);
}

/** @param {ReturnType<typeof loaded>} contents */
export const ratingCard = (contents) => card("Ratings", [html("small", {}, "± is a 95% interval")], contents);

/** @param {string} configuration */
function settingsCard(configuration) {
  /** @type {Source<Progress[]>} */
  const source = watch("v1/progress?read=stale", RARELY);
  const contents = loaded(source, (all) => {
    const { values = [], state } = all.find((progress) => progress.configuration === configuration)?.learning ?? {};
    const isInUse = (/** @type {string} */ key) => state === "learning" || !SIZED_BY_SHARE.includes(key);
    const described = values.map(({ key, value, chosen, source }) => [
      key,
      joined(value, chosen && isInUse(key) && `now ${chosen}`, SOURCES[source]),
    ]);
    return values.length
      ? html("div", { class: "settings" }, fields(Object.fromEntries(described)))
      : muted("It is not on the cluster's list.");
  });
  return card("Settings", [], contents);
}

/** @param {string} name */
const noConfiguration = (name) => [titleCard(name, [], muted("The cluster has no such configuration."))];

/** @param {Context} context */
export function configurationView({ id, status, options }) {
  const progress = status.progress.find(({ configuration }) => configuration === id);
  if (!progress) return noConfiguration(id);
  const { champion, games, learning } = progress;
  const { word, tone, why } = conditionOf(progress, status);
  /** @type {Source<Curve[]>} */
  const curves = watch(`v1/curves?read=stale&configuration=${encodeURIComponent(id)}`, SOMETIMES);
  const problems = problemsOf(status).filter(({ subject }) => subject?.split("/")[0] === id);
  const share =
    learning?.state === "learning" && `${Math.round(100 * learning.share)}% of the time (${learning.reason})`;
  const isInShare = learning?.state === "learning" && learning.reason.includes(why);
  const links = actions(
    link("Jobs", "jobs", "", { configuration: id }),
    games > 0 && link("Watch a recent game", "game", id),
    champion && html("a", { href: `play#${id}` }, `Play champion #${champion.number}`),
    champion && networkButton(id, champion.number, champion.model),
  );
  return [
    titleCard(
      id,
      [badge(tone, word), links],
      html(
        "p",
        { class: "lead" },
        details(isInShare ? "" : why, counted(games, "game"), share, "bands are 95% intervals"),
      ),
      curveOptions(options, changeOptions),
      loaded(curves, ([curve]) => curveCharts(curve ?? { configuration: id, points: [] }, options)),
    ),
    problemsCard(problems),
    modelsCard(id),
    ratingsCard(id),
    settingsCard(id),
  ];
}

let isLeaving = false;
// The visitor may cancel the navigation.
addEventListener("hashchange", () => {
  isLeaving = false;
});

/**
 * Leads on to the board, with a game of the given file or else of the newest.
 * @param {Context} context
 */
export function gameView({ id, status }) {
  const [configuration, hash] = id.split("/").map(encodeURIComponent);
  if (!status.progress.some((progress) => progress.configuration === configuration)) return noConfiguration(id);
  /** @type {Source<{hash: string}[]>} */
  const files = hash ? { answer: [{ hash }] } : watch(`v1/data/${configuration}?read=stale&rows=1`, RARELY);
  const contents = loaded(files, (listed) => {
    if (!listed.length) return muted("No running node has a game of this configuration.");
    /** @type {Source<{moves: string[]}>} */
    const game = watch(`v1/data/${configuration}/${listed[listed.length - 1].hash}/game`, HOURLY);
    return loaded(game, ({ moves }) => {
      // With people in all seats, the board plays no moves of its own.
      const seats = Array(Number(configuration.at(-2))).fill("person");
      // Each drawing would start the navigation again.
      if (!isLeaving) location.replace(`play#${[configuration, ...seats, ...moves, "review0"].join("/")}`);
      isLeaving = true;
      return muted("Opening the board…");
    });
  });
  return [titleCard("A game of self-play", [], contents)];
}
