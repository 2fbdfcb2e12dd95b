// The elements that several views are made of.

/** @import { Child } from "../dom.js" */
/** @import { Options } from "./address.js" */
/** @import { Source } from "./sources.js" */
import { html } from "../dom.js";
import { duration } from "../format.js";
import { loading } from "../freshness.js";
import { addressOf } from "./address.js";
import { isRefused, outage } from "./sources.js";

/** @typedef {Child | Child[] | 0} Content */

/** @param {Content} content */
const children = (content) => [content || null].flat();

/** @param {(string | false | 0 | null | undefined)[]} parts */
export const joined = (...parts) => parts.filter(Boolean).join(" · ");

/**
 * Returns a line of small print with the parts that are present.
 * @param {(string | false | 0 | null | undefined)[]} parts
 */
export const details = (...parts) => html("small", {}, joined(...parts));

/** @type {(text: string, view: string, id?: string, options?: Options) => HTMLElement} */
export const link = (text, view, id, options) => html("a", { href: addressOf(view, id, options) }, text);

/** @type {(links: Child[]) => Child[]} */
export const withCommas = (links) => links.flatMap((one, at) => (at ? [", ", one] : [one]));

/** @type {(label: string, value: number, max: number) => HTMLElement} */
export const meter = (label, value, max) =>
  html("label", { class: "meter" }, html("progress", { value, max }), details(label));

/** @type {(tone: string, text: string) => HTMLElement} */
export const badge = (tone, text) => html("span", { class: `badge ${tone}` }, text);

/**
 * Returns a box that keeps the lines of a text, and scrolls if there are many.
 * @type {(label: string, ...text: Child[]) => HTMLElement}
 */
export const textBox = (label, ...text) =>
  html("div", { class: "box", role: "group", "aria-label": label, tabindex: 0 }, ...text);

/** @param {Child[]} text */
export const muted = (...text) => html("p", { class: "muted" }, ...text);

/** @type {(title: string, beside: Child[], ...contents: Content[]) => HTMLElement} */
export const card = (title, beside, ...contents) =>
  html(
    "section",
    { class: "card", "aria-label": title, "data-key": title },
    html("div", { class: "heading" }, html("h2", {}, title), ...beside),
    ...contents.flatMap(children),
  );

/**
 * Returns the first card of a view, whose title is the page's.
 * @type {(title: string, beside: Child[], ...contents: Content[]) => HTMLElement}
 */
export const titleCard = (title, beside, ...contents) =>
  html(
    "div",
    { class: "card" },
    html("div", { class: "heading" }, html("h1", {}, title), ...beside),
    ...contents.flatMap(children),
  );

/** @param {Child[]} controls */
export const actions = (...controls) => html("div", { class: "actions" }, ...controls);

/**
 * Lists the fields that have a value.
 * @param {Record<string, Content>} values
 */
export function fields(values) {
  const present = Object.entries(values).filter(([, value]) => children(value).some(Boolean));
  const rows = present.map(([name, value]) =>
    html("div", { "data-key": name }, html("dt", {}, name), html("dd", {}, ...children(value))),
  );
  return html("dl", { class: "fields" }, ...rows);
}

/** @type {(classes: string | undefined, contents: Child[]) => HTMLElement} */
function cell(classes, contents) {
  if (!classes?.includes("name")) return html("td", { class: classes }, ...contents);
  const name = html("div", {}, ...contents);
  name.title = name.textContent;
  return html("td", { class: classes }, name);
}

/**
 * Each column is its title, then optionally `|` and its classes: `number`, `name` (it is cut), `text` (it wraps) or
 * `wide` (a phone leaves it out). Each row is its key and its cells. Empty columns are left out.
 * @type {(columns: string[], rows: [string, ...Content[]][], empty: string) => HTMLElement}
 */
export function table(columns, rows, empty) {
  if (!rows.length) return muted(empty);
  const filled = columns
    .map((column, at) => ({ at: at + 1, title: column.split("|")[0], classes: column.split("|")[1] }))
    .filter(({ at, classes }) => classes === "text" || rows.some((row) => children(row[at]).some(Boolean)));
  const head = filled.map(({ title, classes }) => html(title ? "th" : "td", { class: classes }, title));
  const body = rows.map((row) =>
    html("tr", { "data-key": row[0] }, ...filled.map(({ at, classes }) => cell(classes, children(row[at])))),
  );
  return html("table", {}, html("thead", {}, html("tr", {}, ...head)), html("tbody", {}, ...body));
}

/**
 * Says how old an answer is, if it is out of date. The page's notice has the reason for an outage.
 * @param {Source<unknown>} source
 */
export function ageMark({ answer, isOld, trouble = "", ageMs = 0 }) {
  if (!isOld || answer === undefined) return null;
  return html("div", { class: "old" }, `As of ${duration(ageMs)} ago. `, ...prose(outage() ? "" : trouble));
}

/**
 * Says why there is no answer. If the request was wrong, so is the address from which it was made.
 * @param {Source<unknown>} source
 */
function absence(source) {
  const { error, trouble } = source;
  if (!(error instanceof Error && isRefused(source, 400, 404))) {
    return [!error && loading(), trouble && html("div", { class: "error" }, ...prose(trouble))];
  }
  // The words of the server's parser are for programmers.
  const [isParser, option] = error.message.match(/^(?:Failed to deserialize query string: (\w+): |Invalid URL)/) ?? [];
  if (!isParser) return [muted("Nothing to show: ", ...prose(error.message), ".")];
  const part = !option ? "name" : ["before", "from", "cursor", "skip"].includes(option) ? "page" : option;
  return [muted(`The address has a ${part} that does not exist.`)];
}

/**
 * Draws the latest answer of a source, and says so if there is none or it is out of date.
 * @template T
 * @param {Source<T>} source
 * @param {(answer: T) => Content} draw
 * @returns {Child[]}
 */
export const loaded = (source, draw) =>
  source.answer === undefined ? absence(source) : [ageMark(source), ...children(draw(source.answer))];

/**
 * Sets the parts between backticks as code, and links the ids of jobs.
 * @param {string} text
 */
export function prose(text) {
  const jobLink = (/** @type {string} */ id) => html("a", { class: "prose", href: addressOf("job", id) }, id);
  const linked = (/** @type {string} */ part) =>
    part.split(/(?<![\w-])(j\d+(?:\.\d+)?)(?![\w-])/).map((piece, at) => (at % 2 ? jobLink(piece) : piece));
  return text.split(/`([^`]+)`/).flatMap((part, at) => (at % 2 ? html("code", {}, ...linked(part)) : linked(part)));
}
