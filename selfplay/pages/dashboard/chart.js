// Line charts over cluster time, as SVG.

import { html, svg } from "../dom.js";
import { count, duration, rounded } from "./format.js";

/** @typedef {{ms: number, date: string | null, value: number, error: number}} Point */
/** @typedef {{name: string, points: Point[]}} Series */
/** @typedef {(value: number) => number} Scale */

const [WIDTH, HEIGHT] = [360, 140];
const PLOT = { left: 38, right: WIDTH - 6, top: 8, bottom: HEIGHT - 22 };

/**
 * Returns two to five round values that span the range.
 * @type {(low: number, high: number) => number[]}
 */
function ticks(low, high) {
  const least = (high - low || 1) / 3;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const first = Math.floor(low / step);
  const length = Math.max(2, Math.ceil(high / step) - first + 1);
  return Array.from({ length }, (_, index) => (first + index) * step);
}

/** @type {(values: number[], from: number, to: number) => Scale} */
function scale(values, from, to) {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  return (value) => (high > low ? from + ((value - low) / (high - low)) * (to - from) : to);
}

/** @type {(points: Point[], index: number, x: Scale, y: Scale) => SVGElement} */
function drawSeries(points, index, x, y) {
  /** @param {number} side */
  const edge = (side) =>
    points.map(({ ms, value, error }) => `${x(ms).toFixed(1)},${y(value + side * error).toFixed(1)}`);
  const last = points[points.length - 1];
  return svg(
    "g",
    { class: `series-${index}` },
    svg("polygon", { points: [...edge(1), ...edge(-1).reverse()].join(" ") }),
    svg("polyline", { points: edge(0).join(" ") }),
    svg("circle", { cx: x(last.ms), cy: y(last.value), r: 2.5 }),
  );
}

/**
 * Draws each value over the time before its point, as befits a mean. A slope would show a pause as a decline.
 * @type {(series: Series) => Series}
 */
export const inSteps = ({ name, points }) => ({
  name,
  points: points.flatMap((point, index) => {
    const { ms, date } = points[index - 1] ?? point;
    return [{ ...point, ms, date }, point];
  }),
});

/** @param {Point} point */
function clockTime({ date, ms }) {
  if (!date) return duration(ms);
  const time = new Date(date);
  const isToday = time.toDateString() === new Date().toDateString();
  const day = isToday ? "" : `${time.toLocaleDateString("en", { month: "short", day: "numeric" })}, `;
  return day + time.toLocaleTimeString("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
}

/** @type {(title: string, series: Series[]) => SVGElement} */
function plot(title, series) {
  const all = series.flatMap(({ points }) => points).sort((a, b) => a.ms - b.ms);
  const times = all.map(({ ms }) => ms);
  const values = all.flatMap(({ value, error }) => [value - error, value + error]);
  const levels = ticks(Math.min(0, ...values), Math.max(...values));
  const [x, y] = [scale(times, PLOT.left, PLOT.right), scale(levels, PLOT.bottom, PLOT.top)];
  const span = Math.max(...times) - Math.min(...times);
  return svg(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": `${title} over ${duration(span)}` },
    ...levels.flatMap((level) => [
      svg("line", { x1: PLOT.left, x2: PLOT.right, y1: y(level), y2: y(level) }),
      svg("text", { x: PLOT.left - 6, y: y(level) + 4, "text-anchor": "end" }, rounded(level)),
    ]),
    span > 0 && svg("text", { x: PLOT.left, y: HEIGHT - 4 }, clockTime(all[0])),
    svg("text", { x: PLOT.right, y: HEIGHT - 4, "text-anchor": "end" }, clockTime(all[all.length - 1])),
    ...series.map(({ points }, index) => drawSeries(points, index, x, y)),
  );
}

/**
 * Draws the series, each with a band for its error and its latest value in the legend.
 * @type {(title: string, series: Series[], empty: string) => HTMLElement}
 */
export function chart(title, series, empty) {
  const drawn = series.filter(({ points }) => points.length);
  const legend = drawn.map(({ name, points }, index) => {
    const { value, error } = points[points.length - 1];
    const latest = error ? `${count(Math.round(value))} ± ${Math.round(error)}` : rounded(value);
    return html("small", { class: `series-${index}` }, `${name} ${latest}`);
  });
  return html(
    "figure",
    {},
    html("figcaption", {}, title),
    drawn.length ? plot(title, drawn) : html("p", { class: "placeholder" }, empty),
    html("div", { class: "legend" }, ...legend),
  );
}
