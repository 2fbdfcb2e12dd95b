// The filters, search and pages that all lists share.

/** @import { Child } from "../dom.js" */
/** @import { Options } from "./address.js" */
import { html } from "../dom.js";
import { count } from "../format.js";
import { changedAddress, changeOptions } from "./address.js";

export const PAGE_ROWS = 50;
const HASH_DIGITS_MIN = 4;

/** @type {(name: string, control: HTMLElement) => HTMLElement} */
const changing = (name, control) =>
  Object.assign(control, {
    oninput: (/** @type {Event} */ { target }) =>
      changeOptions({ [name]: /** @type {HTMLInputElement} */ (target).value }),
  });

/**
 * Returns a menu for one option, if it has choices. Each is its value, and optionally its count and its label.
 * @type {(name: string, options: Options, choices: [string, number?, string?][], all?: string) => HTMLElement | null}
 */
export function filter(name, options, choices, all = `Any ${name}`) {
  const chosen = options[name] ?? "";
  if (!chosen && !choices.length) return null;
  const isListed = !chosen || choices.some(([value]) => value === chosen);
  /** @type {typeof choices} */
  const listed = [["", undefined, all], ...choices, ...(isListed ? [] : [/** @type {[string]} */ ([chosen])])];
  const items = listed.map(([value, number, label = value]) => {
    const text = number === undefined ? label : `${label} (${count(number)})`;
    return html("option", { value, selected: value === chosen, "data-key": value }, text);
  });
  return changing(name, html("select", { "aria-label": name, "data-key": name }, ...items));
}

/** @type {(options: Options, hint: string, ...menus: Child[]) => HTMLElement} */
export function filters({ search }, hint, ...menus) {
  const input = html("input", { type: "search", value: search, placeholder: hint, "aria-label": "Search" });
  return html("div", { class: "filters" }, changing("search", input), ...menus);
}

/**
 * Counts the items for each value that `read` gives, as choices for a filter.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} read
 * @param {(item: T) => number} weigh
 * @returns {[string, number][]}
 */
export function tally(items, read, weigh = () => 1) {
  const counts = new Map();
  for (const item of items) counts.set(read(item), (counts.get(read(item)) ?? 0) + weigh(item));
  return [...counts].filter(([value]) => value).sort(([a], [b]) => a.localeCompare(b));
}

/** @type {(wanted: string | undefined, actual: string | null | undefined) => boolean} */
export const meets = (wanted, actual) => !wanted || wanted === actual;

/**
 * True if each word of the search is in one of the texts, or begins the hash. A few digits are in most hashes, so they
 * do not count there.
 * @type {(options: Options, texts: (string | null | undefined)[], hash?: string) => boolean}
 */
export function isFound({ search = "" }, texts, hash = "") {
  const all = search && texts.join(" ").toLowerCase();
  const words = search.toLowerCase().split(/\s+/);
  return words.every((word) => all.includes(word) || (word.length >= HASH_DIGITS_MIN && hash.startsWith(word)));
}

/**
 * Says how much of a list is shown, and links to its first and next page.
 * @type {(options: Options, summary: string, next: string | false | null | undefined) => HTMLElement}
 */
export const footer = ({ from }, summary, next) =>
  html(
    "div",
    { class: "footer" },
    html("small", {}, summary),
    from && html("a", { href: changedAddress({}) }, "First page"),
    next && html("a", { href: changedAddress({ from: next }) }, "Next page"),
  );

/**
 * Returns the place of the open page's first row, in a list whose length is known.
 * @type {(options: Options, total: number) => number}
 */
export function firstOfPage({ from }, total) {
  const asked = Math.trunc(Number(from));
  return asked > 0 && asked < total ? asked : 0;
}

/** @type {(options: Options, first: number, end: number, total: number) => HTMLElement | false} */
export function pageFooter(options, first, end, total) {
  const shown = end - first < total ? `${count(first + 1)} to ${count(end)} of` : "All";
  return end > first && footer(options, `${shown} ${count(total)}`, end < total && String(end));
}

/**
 * Draws one page of a list that is known in full.
 * @template T
 * @param {T[]} items
 * @param {Options} options
 * @param {(page: T[]) => Child} draw
 */
export function paged(items, options, draw) {
  const first = firstOfPage(options, items.length);
  const end = Math.min(items.length, first + PAGE_ROWS);
  return [draw(items.slice(first, end)), pageFooter(options, first, end, items.length)];
}
