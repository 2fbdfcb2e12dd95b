// Draws charts as SVG. Places are percentages, so a chart fills any width while its text keeps its size.

import { html, render, svg } from "./dom.js";
import { clockTime, count, dayOf, minuteOf, rounded, secondOf } from "./format.js";

/** @typedef {{x: number, y: number, interval?: number[], note?: string}} Point */
/** @typedef {{at: number, label: string}} Tick */

/**
 * @typedef {object} Series
 * @property {string} name
 * @property {Point[]} points from left to right
 * @property {"line" | "dots" | "steps" | "rates" | "bars"} [mark] a step holds its value until the next point, and a
 *   rate is the mean since the previous one
 */

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Series[]} series
 * @property {{name: string, range?: number[], isTime?: boolean}} x times are milliseconds since 1970
 * @property {{range?: number[], hasZero?: boolean, unit?: string, ticks?: Tick[]}} [y] fitted to the points unless it
 *   has a range
 * @property {string} [key] tells apart the charts of a page that have the same title
 * @property {string} [empty] the text to show without points
 * @property {number} [marked] the place to read out while nobody points at the chart
 * @property {(x: number) => void} [onPick] called when a place is clicked, or reached by key
 */

/** @typedef {(value: number) => number} Scale */

const COLOURS = 6;
/** The seconds between the labels of a time axis, up to a day. */
const TIME_STEPS = [1, 5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const shortNumber = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 6 }).format;

/** @type {{key: string, x: number} | null} The place that is pointed at. It is kept here to outlast a live update. */
let pointed = null;

/** @param {number} least */
function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
}

/** @type {(low: number, high: number, step: number) => number[]} */
function multiples(low, high, step) {
  const first = Math.ceil(low / step - 1e-9);
  return Array.from({ length: Math.floor(high / step + 1e-9) - first + 1 }, (_, index) => (first + index) * step);
}

/** @type {(values: number[]) => number[]} */
const extent = (values) => [values.reduce((a, b) => Math.min(a, b)), values.reduce((a, b) => Math.max(a, b))];

/**
 * Returns a range with round ends that covers the values.
 * @type {(values: number[]) => number[]}
 */
function fittedRange(values) {
  const [low, high] = extent(values);
  const step = roundStep((high - low || Math.abs(high) / 10 || 1) / 4);
  const bottom = Math.floor(low / step + 1e-9) * step;
  return [bottom, Math.max(bottom + step, Math.ceil(high / step - 1e-9) * step)];
}

/** @type {(range: number[]) => Tick[]} */
const numberTicks = ([low, high]) =>
  multiples(low, high, roundStep((high - low) / 5.001)).map((at) => ({ at, label: shortNumber(at || 0) }));

/** @param {number} time */
const zoneAt = (time) => 60_000 * new Date(time).getTimezoneOffset();

/** @type {(range: number[]) => Tick[]} */
function timeTicks([from, to]) {
  const least = (to - from) / 4;
  const step =
    TIME_STEPS.map((seconds) => 1000 * seconds).find((ms) => ms >= least) ?? DAY_MS * Math.ceil(least / DAY_MS);
  // Labels are round in local time. A change of the clocks shifts only steps of more than an hour.
  const zone = step > HOUR_MS ? zoneAt : () => zoneAt(to);
  return multiples(from - zone(from), to - zone(to), step).map((local) => {
    const at = local + zone(local + zone(local));
    const format = (at - zoneAt(at)) % DAY_MS === 0 ? dayOf : least <= 30_000 ? secondOf : minuteOf;
    return { at, label: format(at) };
  });
}

/** @type {(range: number[], from: number, to: number) => Scale} */
const scale = ([low, high], from, to) => {
  return (value) => Number((from + ((value - low) / (high - low)) * (to - from)).toFixed(2));
};

/**
 * Returns the corners of a series' line, which for steps goes on to `end`.
 * @type {(series: Series, end: number) => Point[]}
 */
function corners({ points, mark }, end) {
  if (mark === "steps") return points.flatMap((point, at) => [point, { ...point, x: points[at + 1]?.x ?? end }]);
  if (mark === "rates") return points.flatMap((point, at) => [{ ...point, x: (points[at - 1] ?? point).x }, point]);
  return points;
}

/**
 * Returns the part of a series from `start` on, with the value that it had there.
 * @type {(series: Series, start: number) => Series}
 */
function cutBefore(series, start) {
  const points = series.points.filter(({ x }) => x >= start);
  const [before, after] = [series.points.findLast(({ x }) => x < start), points[0]];
  if (!before || series.mark === "dots" || series.mark === "bars") return { ...series, points };
  if (series.mark === "steps") return { ...series, points: [{ ...before, x: start }, ...points] };
  if (!after) return { ...series, points };
  const share = series.mark === "rates" ? 1 : (start - before.x) / (after.x - before.x);
  return { ...series, points: [{ x: start, y: before.y + share * (after.y - before.y) }, ...points] };
}

/** @type {(...shapes: (SVGElement | false)[]) => SVGElement} */
const stretched = (...shapes) => svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, ...shapes);

/** @type {(series: Series, end: number, x: Scale, y: Scale) => SVGElement[]} */
function shapes(series, end, x, y) {
  const { points, mark } = series;
  if (mark === "bars") {
    const width = points.length > 1 ? 0.9 * (x(points[1].x) - x(points[0].x)) : 10;
    const bar = (/** @type {Point} */ point) =>
      svg("rect", { x: x(point.x) - width / 2, y: y(point.y), width, height: 100 - y(point.y) });
    return [stretched(...points.map(bar))];
  }
  const line = corners(series, end);
  const banded = line.filter(({ interval }) => interval);
  const edge = (/** @type {number} */ side) => banded.map((point) => `${x(point.x)},${y(point.interval?.[side] ?? 0)}`);
  const dotted = mark === "dots" || (mark === "steps" && banded.length) ? points : line.slice(-1);
  return [
    stretched(
      banded.length > 0 && svg("polygon", { points: [...edge(1), ...edge(0).reverse()].join(" ") }),
      mark !== "dots" && svg("polyline", { points: line.map((point) => `${x(point.x)},${y(point.y)}`).join(" ") }),
    ),
    ...dotted.map((point) => svg("circle", { cx: `${x(point.x)}%`, cy: `${y(point.y)}%`, r: 2.5 })),
  ];
}

/** @type {(places: number[], x: number) => number} */
const nearest = (places, x) => places.reduce((a, b) => (Math.abs(b - x) < Math.abs(a - x) ? b : a));

/** @type {(series: Series, x: number) => Point | undefined} */
function pointAt({ points, mark }, x) {
  if (mark === "steps") return points.findLast((point) => point.x <= x);
  if (x < points[0].x || (mark !== "dots" && x > points[points.length - 1].x)) return undefined;
  return points.reduce((a, b) => (Math.abs(b.x - x) <= Math.abs(a.x - x) ? b : a));
}

/** @type {(point: Point | undefined, unit: string) => string} */
function valueText(point, unit) {
  if (!point) return "–";
  const number = (/** @type {number} */ value) => (Math.abs(value) < 1000 ? rounded(value) : count(Math.round(value)));
  const interval = point.interval ? ` (${point.interval.map(number).join(" to ")})` : "";
  return `${number(point.y)}${unit}${interval}${point.note ? `, ${point.note}` : ""}`;
}

/**
 * Draws a chart whose legend reads out the values at the pointer, the finger or the arrow keys, or else the latest.
 * @param {Chart} wanted
 * @returns {HTMLElement}
 */
export function chart(wanted) {
  const { title, key = title, x: across, y: upward = {} } = wanted;
  const figure = html("figure", { class: "chart", "data-key": key }, html("figcaption", {}, title));
  const series = wanted.series
    .map((one, index) => ({ ...cutBefore(one, across.range?.[0] ?? -Infinity), colour: `series-${index % COLOURS}` }))
    .filter(({ points }) => points.length);
  if (!series.length) {
    figure.append(html("p", { class: "placeholder" }, wanted.empty ?? "No data yet"));
    return figure;
  }
  const all = series.flatMap(({ points }) => points);
  const [start, end] = across.range ?? extent(all.map(({ x }) => x));
  const xRange = [start < end ? start : end - (across.isTime ? 60_000 : 1), end];
  const values = all.flatMap(({ y, interval = [] }) => [y, ...interval]);
  const yRange = upward.range ?? fittedRange(upward.hasZero ? [0, ...values] : values);
  const [x, y] = [scale(xRange, 0, 100), scale(yRange, 100, 0)];
  const held = series.some(({ mark }) => mark === "steps") ? [end] : [];
  const places = [...new Set([...all.map((point) => point.x), ...held])].sort((a, b) => a - b);

  const chosen = pointed?.key === key ? pointed.x : wanted.marked;
  const place = nearest(places, chosen ?? end);
  const read = series.map((one) => (chosen === undefined ? one.points.at(-1) : pointAt(one, place)));
  const placeText = across.isTime ? clockTime(place) : `${across.name} ${count(Number(place.toFixed(2)))}`;
  const texts = series.map(({ name }, index) => `${name} ${valueText(read[index], upward.unit ?? "")}`);
  const drawing = svg(
    "svg",
    { "aria-hidden": "true" },
    ...(upward.ticks ?? numberTicks(yRange)).flatMap(({ at, label }) => [
      svg("line", { x2: "100%", y1: `${y(at)}%`, y2: `${y(at)}%` }),
      svg("text", { x: -6, y: `${y(at)}%`, dy: 4, "text-anchor": "end" }, label),
    ]),
    ...(across.isTime ? timeTicks : numberTicks)(xRange).map(({ at, label }) =>
      svg("text", { x: `${x(at)}%`, y: "100%", dy: 16, "text-anchor": x(at) > 94 ? "end" : "middle" }, label),
    ),
    ...series.map((one) => svg("g", { class: one.colour }, ...shapes(one, end, x, y))),
    chosen !== undefined && svg("line", { class: "cursor", x1: `${x(place)}%`, x2: `${x(place)}%`, y2: "100%" }),
  );
  const slider = {
    role: "slider",
    tabindex: 0,
    "aria-label": title,
    "aria-valuemin": 0,
    "aria-valuemax": places.length - 1,
    "aria-valuenow": places.indexOf(place),
    "aria-valuetext": [placeText, ...texts].join("; "),
  };
  const plot = html("div", { class: "plot", ...slider }, drawing);
  figure.firstElementChild?.append(html("small", {}, chosen === undefined && !across.isTime ? across.name : placeText));
  figure.append(
    html("div", { class: "legend" }, ...series.map(({ colour }, at) => html("small", { class: colour }, texts[at]))),
    Object.assign(plot, pointing({ ...wanted, key }, places, place, xRange)),
  );
  return figure;
}

/**
 * Returns the handlers that move the cursor among `places`.
 * @type {(wanted: Chart & {key: string}, places: number[], place: number, range: number[]) => Partial<HTMLElement>}
 */
function pointing(wanted, places, place, [start, end]) {
  /** @type {(event: Event, x: number | null) => void} */
  const pointTo = ({ currentTarget }, x) => {
    pointed = x === null ? null : { key: wanted.key, x };
    const figure = currentTarget instanceof Element && currentTarget.parentElement;
    if (figure) render(figure, ...chart(wanted).childNodes);
  };
  /** @param {MouseEvent} event */
  const under = ({ currentTarget, clientX }) => {
    const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
    return nearest(places, start + ((clientX - left) / width) * (end - start));
  };
  return {
    onpointerdown: (event) => pointTo(event, under(event)),
    onpointermove: (event) => pointTo(event, under(event)),
    // A lifted finger leaves too, and its values are to stay readable.
    onpointerleave: (event) => (event.pointerType !== "touch" || wanted.onPick) && pointTo(event, null),
    onblur: (event) => pointed?.key === wanted.key && pointTo(event, null),
    onclick: (event) => wanted.onPick?.(under(event)),
    onkeydown(event) {
      const at = places.indexOf(place);
      const next = { ArrowLeft: places[at - 1], ArrowRight: places[at + 1], Home: places[0], End: places.at(-1) };
      if (!(event.key in next)) return;
      event.preventDefault();
      event.stopPropagation();
      const x = Reflect.get(next, event.key) ?? place;
      pointTo(event, wanted.onPick ? null : x);
      wanted.onPick?.(x);
    },
  };
}

/**
 * Draws a series without axes, to stand beside its latest value in a table.
 * @type {(series: Series, range: number[]) => SVGElement | null}
 */
export function sparkline(series, [start, end]) {
  if (!series.points.length || start >= end) return null;
  const [low, high] = extent([0, ...series.points.map(({ y }) => y)]);
  const [x, y] = [scale([start, end], 0, 100), scale([low, high > low ? high : low + 1], 100, 0)];
  const line = corners(series, end).map((point) => `${x(point.x)},${y(point.y)}`);
  const area = [`${x(series.points[0].x)},${y(0)}`, ...line, `100,${y(0)}`];
  return svg(
    "svg",
    { class: "sparkline series-0", "aria-hidden": "true" },
    stretched(svg("polygon", { points: area.join(" ") }), svg("polyline", { points: line.join(" ") })),
  );
}

/**
 * Draws a value and its interval as one row of a table, whose rows all have the same range.
 * @type {(value: number, interval: number[], range: number[]) => SVGElement}
 */
export function intervalBar(value, [low, high], [start, end]) {
  const x = scale([start, end > start ? end : start + 1], 0, 100);
  return svg(
    "svg",
    { class: "sparkline interval series-0", "aria-hidden": "true" },
    stretched(svg("polyline", { points: `${x(low)},50 ${x(high)},50` })),
    svg("circle", { cx: `${x(value)}%`, cy: "50%", r: 3 }),
  );
}
