// Numbers, durations and the small elements that several sections use.

/** @import { Child } from "../dom.js" */
import { html } from "../dom.js";

export const count = new Intl.NumberFormat("en").format;
export const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 }).format;

/** @param {number} ms */
export function duration(ms) {
  const seconds = ms / 1000;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} d`;
}

/**
 * Returns a line of small print with the parts that are present.
 * @param {(string | false | 0 | null | undefined)[]} parts
 */
export const details = (...parts) => html("small", {}, parts.filter(Boolean).join(" · "));

/** @type {(label: string, value: number, max: number) => HTMLElement} */
export const meter = (label, value, max) => html("label", {}, details(label), html("progress", { value, max }));

/** @type {(tone: string, text: string) => HTMLElement} */
export const badge = (tone, text) => html("span", { class: `badge ${tone}` }, text);

/** @type {(title: string, ...rest: Child[]) => HTMLElement} */
export const heading = (title, ...rest) => html("div", { class: "heading" }, html("h2", {}, title), ...rest);

/** @type {(key: string, ...columns: Child[][]) => HTMLElement} */
export const row = (key, ...columns) =>
  html("li", { "data-key": key }, ...columns.map((column) => html("div", {}, ...column)));

/** @type {(items: HTMLElement[], empty: string) => HTMLElement} */
export const rows = (items, empty) =>
  items.length ? html("ul", { class: "rows" }, ...items) : html("p", { class: "muted" }, empty);
