// The members of an array, failed ones first. The voter cuts them into pages, because there may be ten million.

/** @import { Options } from "./address.js" */
/** @import { Source } from "./sources.js" */
/** @import { ArrayCounts, MemberPage, Task } from "./types" */
import { html } from "../dom.js";
import { byteSize, clockTime, count } from "../format.js";
import { changedAddress } from "./address.js";
import { firstOfPage, footer, pageFooter } from "./lists.js";
import { nodeLink } from "./nodes.js";
import { card, link, loaded, muted, table } from "./parts.js";
import { isRefused, OFTEN, watch } from "./sources.js";
import { ENDED, gistOf, percentMeter, stateBadge, stateWord } from "./summary.js";
import { taskPath } from "./task.js";

/** Fewer than in other lists, because the voter may read a file for each. */
const MEMBER_ROWS = 20;

/** @type {Record<string, {status: string, counted: "failed" | "processing" | "queued" | "completed"}>} */
const GROUPS = {
  failed: { status: "error", counted: "failed" },
  running: { status: "processing", counted: "processing" },
  queued: { status: "queued", counted: "queued" },
  done: { status: "completed", counted: "completed" },
};

/** @type {(array: Task, counts: ArrayCounts, chosen: string) => HTMLElement} */
function groupLinks(array, counts, chosen) {
  /** @type {(members: string, label: string, number: number) => HTMLElement} */
  const one = (members, label, number) =>
    html(
      "a",
      { href: changedAddress({ members }), "aria-current": members === chosen && "true" },
      `${count(number)} ${label}`,
    );
  const groups = Object.entries(GROUPS).map(([name, { counted }]) =>
    one(name, name === "queued" && ENDED.includes(array.state) ? "not run" : name, counts[counted]),
  );
  return html("nav", { "aria-label": "Members by state" }, one("", "in all", counts.count), ...groups);
}

/** @type {(id: string, members: MemberPage["members"]) => HTMLElement} */
const memberTable = (id, members) =>
  table(
    ["Member", "State", "Node|name wide", "Progress or error|text", "Peak memory|number wide", "Ended|number wide"],
    members.map(({ index, state, node, progress, error, peak_memory_mib: peak, completed_at }) => [
      String(index),
      link(`${id}.${index}`, "job", `${id}.${index}`),
      stateBadge(stateWord(state)),
      node && nodeLink(node, node),
      state === "leased" ? percentMeter(progress) : html("span", { class: "clamped" }, gistOf(error)),
      peak && byteSize(peak * 2 ** 20),
      clockTime(completed_at),
    ]),
    "No member is in this state.",
  );

/** @type {(array: Task, counts: ArrayCounts, options: Options) => HTMLElement} */
export function membersCard(array, counts, options) {
  const { members: chosen = "" } = options;
  const links = groupLinks(array, counts, chosen);
  if (chosen && !Object.hasOwn(GROUPS, chosen)) return card("Members", [links], muted(`No member is "${chosen}".`));
  const total = chosen ? counts[GROUPS[chosen].counted] : counts.count;
  const first = firstOfPage(options, total);
  const query = { status: GROUPS[chosen]?.status, skip: String(first), limit: String(MEMBER_ROWS) };
  /** @type {Source<MemberPage>} */
  const source = watch(taskPath(array, "/members", query), OFTEN);
  const contents = loaded(source, ({ members, total }) => [
    memberTable(array.id, members),
    pageFooter(options, first, first + members.length, total),
  ]);
  // A member whose file is lost must not hide those after it.
  const isUnreadable = !source.answer && isRefused(source, 409);
  const onward = isUnreadable && footer(options, "", first + 1 < total && String(first + 1));
  return card("Members", [links], contents, onward);
}
