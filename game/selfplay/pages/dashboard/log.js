// The end of a node's log, or its lines about one job.

/** @import { Source } from "./sources.js" */
/** @import { Context } from "./types" */
import { html } from "../dom.js";
import { clockTime, count } from "../format.js";
import { filters, footer, isFound } from "./lists.js";
import { actions, card, link, loaded, muted } from "./parts.js";
import { SOMETIMES, watch } from "./sources.js";

const LINES_SHOWN = 100;
/** All that a node keeps. */
const LINES_KEPT = 5000;

/**
 * Shows the time as the rest of the page does, and leaves out its trace and the module that wrote it.
 * @param {string} line
 */
function logLine(line) {
  const [, date, level, text] = line.match(/^(\d{4}-\S+Z) +([A-Z]+) (.*)$/s) ?? [];
  if (!date) return html("div", {}, line);
  const tone = { WARN: "warning", ERROR: "critical" }[level];
  const time = html("span", { class: "muted" }, `${clockTime(date)} `);
  return html(
    "div",
    { class: tone },
    time,
    tone && `${level} `,
    text.replace(/(^job(\{.*?\})?: )?riftmesh\w*(::\w+)*: /, ""),
  );
}

/**
 * @param {Pick<Context, "caller" | "options">} context
 * @param {{node: string, name: string | null}} node
 * @param {string} [job]
 */
export function logCard({ caller, options }, { node, name }, job, pauseMs = SOMETIMES) {
  const title = job ? `Log on ${name ?? node}` : "Log";
  if (caller.scope !== "admin") return card(title, [], muted("Logs need a key with the scope admin."));
  const isSearch = job || options.search;
  /** @type {Source<{lines: string[]}>} */
  const source = watch(
    `v1/nodes/${encodeURIComponent(node)}/logs?lines=${isSearch ? LINES_KEPT : LINES_SHOWN}`,
    pauseMs,
  );
  const aboutJob = new RegExp(`\\b${job}\\b`);
  const contents = loaded(source, ({ lines }) => {
    const found = lines.filter((line) => (job ? aboutJob.test(line) : isFound(options, line)));
    const shown = found.slice(-LINES_SHOWN);
    const among = `the node's last ${count(lines.length)} lines`;
    if (!shown.length) return muted(`Nothing ${job ? `about ${job} ` : ""}is among ${among}.`);
    const text = html("div", {}, ...shown.map(logLine));
    const summary = isSearch
      ? `${shown.length} of ${count(found.length)} matches among ${among}`
      : `These are ${among}`;
    return [
      html("div", { class: "log", role: "group", "aria-label": "Lines", tabindex: 0 }, text),
      footer({}, summary, null),
    ];
  });
  return card(
    title,
    [job && actions(link("Whole log", "node", node))],
    !job && filters(options, "Search the log"),
    contents,
  );
}
