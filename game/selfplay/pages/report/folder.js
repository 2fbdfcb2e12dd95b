// The report on a folder of games, networks and matches.

/** @import { Chart } from "../chart.js" */
/** @import { FolderFacts } from "./types" */
import { chart, intervalBar } from "../chart.js";
import { Z_95 } from "../curves.js";
import { html } from "../dom.js";
import { count, counted, rounded } from "../format.js";

/** More lines cannot be told apart. */
const TRAININGS_DRAWN = 6;
const HEAD_TITLES = { policy: "Policy loss", value: "Value loss", policy_entropy: "Policy entropy" };

/**
 * Returns a chart for each head, with one colour for each training.
 * @type {(trainings: FolderFacts["losses"], set: "training" | "validation") => Chart[]}
 */
const lossCharts = (trainings, set) =>
  Object.entries(HEAD_TITLES).map(([head, title]) => ({
    title: `${title} in ${set}`,
    x: { name: "step" },
    series: trainings.slice(0, TRAININGS_DRAWN).map((training) => ({
      name: training.name,
      points: Object.entries(training[set][head] ?? {}).map(([step, y]) => ({ x: Number(step), y })),
    })),
  }));

/** @type {(bins: FolderFacts["lengths"]) => Chart} */
function lengthChart(bins) {
  const points = bins.map(([start, end, games]) => ({ x: (start + end) / 2, y: games }));
  return {
    title: "Length of games",
    x: { name: "moves", range: [bins[0]?.[0], bins[bins.length - 1]?.[1]] },
    y: { hasZero: true },
    series: [{ name: "games", mark: "bars", points }],
  };
}

/** @type {(bins: FolderFacts["calibration"]) => Chart} */
function calibrationChart(bins) {
  const points = bins.map(({ expected, won }) => ({ x: Math.round(100 * expected), y: 100 * won }));
  return {
    title: "Calibration",
    x: { name: "expected chance", range: [0, 100] },
    y: { range: [0, 100], unit: "%" },
    series: [
      { name: "won", mark: "dots", points },
      { name: "expected", points: points.map(({ x }) => ({ x, y: x })) },
    ],
  };
}

/** @param {FolderFacts["ratings"]} ratings */
function ratingTable(ratings) {
  const margins = ratings.map(({ standard_error }) => Z_95 * (standard_error ?? 0));
  const intervals = ratings.map(({ elo }, at) => [elo - margins[at], elo + margins[at]]);
  const range = [Math.min(...intervals.flat()), Math.max(...intervals.flat())];
  const anchor = ratings.find(({ elo, standard_error }) => elo === 0 && standard_error === 0);
  const titles = ["Player", anchor ? `Elo over ${anchor.player}` : "Elo", "95% interval", "Games"];
  const lines = ratings.map(({ player, elo, standard_error, games }, at) => {
    const rating = `${count(Math.round(elo))} ± ${standard_error === null ? "unknown" : Math.round(margins[at])}`;
    const cells = [player, rating, intervalBar(elo, intervals[at], range), count(games)];
    return html("tr", {}, ...cells.map((cell, column) => html("td", { class: !column && "text" }, cell)));
  });
  const head = html("tr", {}, ...titles.map((title) => html("th", {}, title)));
  return html("table", {}, html("thead", {}, head), html("tbody", {}, ...lines));
}

/** @param {FolderFacts} facts */
export function folderContents(facts) {
  const { configuration, games, moves_mean, networks, matches, losses, ratings } = facts;
  const charts = [
    ...lossCharts(losses, "training"),
    ...lossCharts(losses, "validation"),
    lengthChart(facts.lengths),
    calibrationChart(facts.calibration),
  ]
    .filter(({ series }) => series.some(({ points }) => points.length))
    .map((one) => chart({ ...one, key: configuration + one.title }));
  const summary = [
    counted(games, "game"),
    games && `${rounded(moves_mean)} moves on average`,
    counted(networks, "network"),
    `${count(matches)} ${matches === 1 ? "match" : "matches"}`,
    losses.length > TRAININGS_DRAWN && `the best ${TRAININGS_DRAWN} of ${losses.length} trainings are drawn`,
  ];
  return [
    html("small", {}, summary.filter(Boolean).join(" · ")),
    html("div", { class: "charts" }, ...charts),
    ratings.length > 0 && ratingTable(ratings),
  ];
}
