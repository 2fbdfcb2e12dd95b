// Turns a configuration's recorded curve into the charts of the dashboard and of `report --cluster`.

/** @import { Chart, Point, Series } from "./chart.js" */
import { chart } from "./chart.js";
import { button, html } from "./dom.js";

/** @typedef {{wins: number, games: number}} Wins */

/**
 * @typedef {object} CurvePoint
 * @property {number} at_ms
 * @property {string | null} date
 * @property {number} rows
 * @property {number | null} games_per_second
 * @property {number | null} rows_per_second
 * @property {Record<string, number>} losses
 * @property {number | null} champion
 * @property {number | null} elo
 * @property {number | null} elo_error
 * @property {Wins} against_random
 * @property {Wins} against_two_turn
 * @property {number} sampled_games
 * @property {number | null} moves_per_game
 * @property {number[]} wins_by_seat
 * @property {Record<string, number>} endings
 */

/** @typedef {{configuration: string, points: CurvePoint[]}} Curve Its last point is the present. */
/** @typedef {{period?: string, against?: string}} CurveOptions */
/** @typedef {CurvePoint & {x: number}} Placed */

/** The standard errors on either side of a 95 % interval. */
export const Z_95 = 1.96;
/** @type {Record<string, number>} */
const PERIODS_MS = { "1h": 3_600_000, "1d": 86_400_000 };
/** @type {Record<string, string>} The rules by which a game ends, in a player's words. */
const ENDINGS = {
  ring_elimination: "rings eliminated",
  territory_control: "territory",
  lps_material: "last with rings",
  lps_rounds: "last able to move",
  stalemate_territory: "stalemate, by territory",
  stalemate_elimination: "stalemate, by rings",
  stalemate_markers: "stalemate, by markers",
  stalemate_last_actor: "stalemate, by last turn",
};

/**
 * Places the points at their clock times. Cluster time stands in for a date that was not recorded.
 * @type {(points: CurvePoint[]) => Placed[]}
 */
export function overTime(points) {
  const present = points[points.length - 1];
  const now = present?.date ? Date.parse(present.date) : Date.now();
  const timeOf = (/** @type {CurvePoint} */ { date, at_ms }) => (date ? Date.parse(date) : now - present.at_ms + at_ms);
  return points.map((point) => ({ ...point, x: timeOf(point) })).sort((a, b) => a.x - b.x);
}

/**
 * Returns one step for each reign of a champion, with the last value of that reign. The first win rates rest on few
 * games, and their settling would look like a change of strength.
 * @type {(points: Placed[], name: string, read: (point: Placed) => Omit<Point, "x"> | null) => Series}
 */
function byChampion(points, name, read) {
  /** @type {Point[]} */
  const reigns = [];
  let start = 0;
  for (const [at, point] of points.entries()) {
    if (points[at + 1]?.champion === point.champion) continue;
    const value = point.champion === null ? null : read(point);
    if (value) reigns.push({ ...value, x: points[start].x });
    start = at + 1;
  }
  return { name, points: reigns, mark: "steps" };
}

/** @param {Placed[]} points */
export const ratingSeries = (points) =>
  byChampion(points, "champion", ({ elo, elo_error, champion }) => {
    if (elo === null) return null;
    const interval = [-1, 1].map((side) => Math.round(elo + side * Z_95 * (elo_error ?? 0)));
    return { y: Math.round(elo), interval, note: `#${champion}` };
  });

/**
 * Returns the percentage of wins with Wilson's interval, which also holds near 0 and 100.
 * @param {Wins} results
 */
function winRate({ wins, games }) {
  if (!games) return null;
  const spread = Z_95 * Math.sqrt((wins * (games - wins)) / games + Z_95 ** 2 / 4);
  const bound = (/** @type {number} */ side) => (wins + Z_95 ** 2 / 2 + side * spread) / (games + Z_95 ** 2);
  return {
    y: Math.round((100 * wins) / games),
    interval: [-1, 1].map((side) => Math.abs(Math.round(100 * bound(side)))),
  };
}

/** @type {(points: Placed[], name: string, read: (point: Placed) => number | null, mark?: Series["mark"]) => Series} */
export const seriesOf = (points, name, read, mark) => ({
  name,
  mark,
  points: points.flatMap((point) => {
    const y = read(point);
    return typeof y === "number" ? { x: point.x, y } : [];
  }),
});

/** @type {(points: Placed[], x: Chart["x"]) => Chart[]} */
function strengthCharts(points, x) {
  const wins = [
    byChampion(points, "two-turn", (point) => winRate(point.against_two_turn)),
    byChampion(points, "random play", (point) => winRate(point.against_random)),
  ];
  const empty = "No rated champion yet";
  return [
    { title: "Elo over the first champion", series: [ratingSeries(points)], x, empty },
    { title: "The champion's wins against", series: wins, x, y: { range: [0, 100], unit: "%" }, empty },
  ];
}

/** @type {(points: Placed[], x: Chart["x"]) => Chart[]} */
function runCharts(points, x) {
  /** @type {(title: string, head: string) => Chart} */
  const loss = (title, head) => ({
    title,
    series: ["training", "validation"].map((set) => seriesOf(points, set, ({ losses }) => losses[`${set}_${head}`])),
    x,
    empty: "No training yet",
  });
  /** @type {(name: string, read: (point: Placed) => number | undefined) => Series} */
  const share = (name, read) =>
    seriesOf(points, name, (point) => (point.sampled_games ? (100 * (read(point) ?? 0)) / point.sampled_games : null));
  const seats = (points[0]?.wins_by_seat ?? []).map((_, at) =>
    share(`player ${at + 1}`, (one) => one.wins_by_seat[at]),
  );
  const rules = [...new Set(points.flatMap(({ endings }) => Object.keys(endings)))].sort();
  const endings = rules.map((rule) => share(ENDINGS[rule] ?? rule, (point) => point.endings[rule]));
  const [fromZero, percent] = [{ hasZero: true }, { range: [0, 100], unit: "%" }];
  const games = seriesOf(points, "self-play", (point) => point.games_per_second, "rates");
  const rows = seriesOf(points, "self-play", (point) => point.rows_per_second, "rates");
  return [
    { title: "Games per second", series: [games], x, y: fromZero },
    loss("Policy loss", "policy"),
    loss("Value loss", "value"),
    { title: "Rows per second", series: [rows], x, y: fromZero },
    { title: "Moves per game", series: [seriesOf(points, "mean", (point) => point.moves_per_game)], x },
    { title: "Winners", series: seats, x, y: percent },
    { title: "Endings", series: endings, x, y: percent },
  ];
}

/** @type {(curve: Curve, options: CurveOptions) => HTMLElement} */
export function curveCharts({ configuration, points: recorded }, { period = "", against }) {
  const points = overTime(recorded);
  const now = points.at(-1)?.x ?? 0;
  const from = now - PERIODS_MS[period] || (points[0]?.x ?? 0);
  const time = { name: "time", range: [from, now], isTime: true };
  const firstRows = (points.findLast(({ x }) => x <= from) ?? points[0])?.rows ?? 0;
  const rows = { name: "rows", range: [firstRows, points.at(-1)?.rows ?? 0] };
  const byRows = points.map((point) => ({ ...point, x: point.rows }));
  const strength = against === "rows" ? strengthCharts(byRows, rows) : strengthCharts(points, time);
  const charts = [...strength, ...runCharts(points, time)];
  return html("div", { class: "charts" }, ...charts.map((one) => chart({ ...one, key: configuration + one.title })));
}

/** @type {(label: string, labels: Record<string, string>, chosen: string, choose: (value: string) => void) => Node} */
function choices(label, labels, chosen, choose) {
  const buttons = Object.entries(labels).map(([value, text]) =>
    button(text, () => choose(value), { "aria-pressed": String(value === chosen) }),
  );
  return html("div", { class: "choices", role: "group", "aria-label": label }, ...buttons);
}

/** @type {(options: CurveOptions, change: (options: CurveOptions) => void) => HTMLElement} */
export const curveOptions = ({ period = "", against = "" }, change) =>
  html(
    "div",
    { class: "chart-options" },
    choices("Period", { "1h": "1 h", "1d": "1 d", "": "All" }, period, (period) => change({ period })),
    choices("Axis", { "": "Strength by time", rows: "by rows" }, against, (against) => change({ against })),
  );
