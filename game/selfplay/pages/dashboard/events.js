// The events that the page's voter has stored, newest first.

/** @import { Options } from "./address.js" */
/** @import { Source } from "./sources.js" */
/** @import { Context, EventPage, StoredEvent } from "./types" */
import { clockTime, count } from "../format.js";
import { queryString } from "./address.js";
import { filter, filters, footer, isFound, PAGE_ROWS } from "./lists.js";
import { actions, card, link, loaded, prose, table, titleCard } from "./parts.js";
import { RARELY, SOMETIMES, watch } from "./sources.js";

const KINDS = ["cluster", "data", "job", "leader", "lock", "mesh", "model", "node", "problem", "setting", "trust"];
/** Jobs, their files and their locks would drown the rest. */
const NOTABLE = KINDS.filter((kind) => !["data", "job", "lock"].includes(kind)).join(",");
const ROUTINE_TYPES = ["match-counted", "model-registered", "session-opened"];
const CARD_ROWS = 6;
/** The most that one answer holds. */
const SEARCHED = 1000;

/** @type {(options: Options, limit: number, pauseMs: number) => Source<EventPage>} */
const watchEvents = ({ kind = NOTABLE, node, from }, limit, pauseMs) =>
  watch(`v1/events/recent${queryString({ kind, node, cursor: from, limit: String(limit) })}`, pauseMs);

/** @param {StoredEvent} event */
function subjectLink({ node, name, detail }) {
  if (detail?.code) return link(detail.code, "problem", `${detail.code}/${detail.subject}`);
  if (detail?.configuration && typeof detail.model === "string") {
    return link(detail.configuration, "model", `${detail.model}:${detail.configuration}`);
  }
  return node && link(name ?? node, "node", node);
}

/** @param {StoredEvent[]} events */
const eventTable = (events) =>
  table(
    ["Time", "Event|text", "About|name wide"],
    events.map((event) => [
      `${event.unix_ms} ${event.text}`,
      clockTime(event.unix_ms),
      prose(event.text),
      subjectLink(event),
    ]),
    "No recent events.",
  );

/**
 * @param {Options} options
 * @param {(event: StoredEvent) => boolean} isWanted
 */
export function eventsCard(options, isWanted = ({ type }) => !ROUTINE_TYPES.includes(type)) {
  const source = watchEvents(options, SEARCHED, RARELY);
  const contents = loaded(source, ({ events, more }) => {
    const shown = events.filter(isWanted).slice(0, CARD_ROWS);
    return [eventTable(shown), more && shown.length < CARD_ROWS && footer({}, "Older events were not searched", null)];
  });
  return card("Recent events", [actions(link("All events", "events", "", options))], contents);
}

/** @param {Context} context */
export function eventsView({ options }) {
  const source = watchEvents(options, options.search ? SEARCHED : PAGE_ROWS, 2 * SOMETIMES);
  /** @type {[string][]} */
  const kinds = KINDS.map((kind) => [kind]);
  const menus = [
    filter("kind", options, kinds, "All but jobs, data and locks"),
    options.node && filter("node", options, []),
  ];
  const list = loaded(source, ({ events, more, cursor }) => {
    const found = events.filter(({ text, type, name }) => isFound(options, [text, type, name]));
    const shown = options.search ? `${count(found.length)} found among ${count(events.length)}` : count(events.length);
    const summary = `${shown} from the disk of ${source.from}${more ? "; older events follow" : ""}`;
    return [eventTable(found), footer(options, summary, more && String(cursor))];
  });
  return [titleCard("Events", [], filters(options, "Search", ...menus), list)];
}
