// Draws the view that the address names, under a header that says how the cluster is.

/** @import { Child } from "../dom.js" */
/** @import { Caller } from "../sign-in.js" */
/** @import { Context } from "./types" */
import { byId, html, render } from "../dom.js";
import { loading } from "../freshness.js";
import { signIn } from "../sign-in.js";
import { currentAddress } from "./address.js";
import { configurationView, gameView } from "./configuration.js";
import { eventsView } from "./events.js";
import { filesView } from "./files.js";
import { healthOf } from "./health.js";
import { jobView } from "./job.js";
import { jobsView } from "./jobs.js";
import { modelView } from "./model.js";
import { modelsView } from "./models.js";
import { nodeView } from "./node.js";
import { nodesView, watchMembers } from "./nodes.js";
import { overview } from "./overview.js";
import { link, muted, titleCard } from "./parts.js";
import { leavePlace, seekPlace } from "./place.js";
import { problemsView, problemView } from "./problems.js";
import { keepDrawn, outage, RARELY, refresh, watchStatus } from "./sources.js";

const OTHER_NODES_SHOWN = 4;

/** @type {Record<string, (context: Context) => Child[]>} */
const VIEWS = {
  overview,
  learning: configurationView,
  game: gameView,
  jobs: jobsView,
  job: jobView,
  nodes: nodesView,
  node: nodeView,
  models: modelsView,
  model: modelView,
  problems: problemsView,
  problem: problemView,
  events: eventsView,
  files: filesView,
};

/** @type {Record<string, string>} The list that stands in for a view of one thing, if the address names none. */
const LISTS = {
  learning: "overview",
  game: "overview",
  job: "jobs",
  node: "nodes",
  model: "models",
  problem: "problems",
};

const unknownView = () => [titleCard("No such page", [], muted(link("Go to the overview", "overview")))];

/**
 * Says why the status is missing. If the node is gone and was reached at the address that the cluster knows, it links
 * to other nodes.
 * @param {string} trouble
 */
function failureNotice(trouble) {
  // They must be known before the node fails.
  const members = watchMembers(RARELY).answer ?? [];
  if (!trouble) return [];
  const others = outage() && members.some(({ http }) => http === location.host) ? members : [];
  const links = others
    .filter(({ http, state }) => http && http !== location.host && state === "up")
    .slice(0, OTHER_NODES_SHOWN)
    .map(({ http, name }) => html("a", { href: `http://${http}/${location.hash}` }, `Open ${name}`));
  return [`${trouble} Trying again…`, ...links];
}

/** The health at the last drawing. */
let lastHealth = "";

/** @param {Caller} caller */
function draw(caller) {
  const { answer: status, from, trouble = "" } = watchStatus();
  // The first status must not wait behind the longer list of members.
  if (!status) return trouble && render(byId("notice"), ...failureNotice(trouble));
  const { view: named, id, options } = currentAddress();
  const view = !id && Object.hasOwn(LISTS, named) ? LISTS[named] : named;
  const isOverview = view === "overview";
  const isAlone = !trouble && !isOverview && status.health === "no-quorum";
  render(byId("notice"), ...failureNotice(trouble), isAlone && `No quorum. This is the last state that ${from} knows.`);
  const show = Object.hasOwn(VIEWS, view) ? VIEWS[view] : unknownView;
  render(byId("main"), ...show({ caller, status, isCurrent: !trouble, id, options }));
  const { title, tone } = healthOf(status, !trouble);
  // What changes the health also changes what is seldom read.
  if (lastHealth && lastHealth !== title && !trouble) refresh();
  lastHealth = title;
  render(byId("state"), !isOverview && html("a", { href: "#problems", class: `light ${tone}` }, title));
  // A hidden tab asks nothing, so it cannot vouch for the health.
  document.title = [!isOverview && document.querySelector("h1")?.textContent, !document.hidden && title, "riftmesh"]
    .filter(Boolean)
    .join(" · ");
  for (const tab of document.querySelectorAll("header nav a")) {
    tab.ariaCurrent = [`#${view}`, `#${view}s`].includes(tab.getAttribute("href") ?? "") ? "page" : null;
  }
  seekPlace();
}

render(byId("main"), loading());
const caller = await signIn("read");
if (!caller) render(byId("main"));
else {
  const redraw = keepDrawn(() => draw(caller));
  addEventListener("optionschange", redraw);
  // The polls that waited for the tab's return come first.
  document.addEventListener("visibilitychange", () => setTimeout(redraw));
  addEventListener("keyended", () => location.reload());
  addEventListener("hashchange", (event) => {
    leavePlace(event);
    // Fields keep what was typed into them, so another address gets new ones.
    byId("main").replaceChildren();
    redraw();
    byId("main").focus({ preventScroll: true });
  });
}
