// Draws the view that the address names, under a header that says how the cluster is.

/** @import { Child } from "../dom.js" */
/** @import { Caller } from "../sign-in.js" */
/** @import { Source } from "./sources.js" */
/** @import { Context, Status } from "./types" */
import { ApiError } from "../api.js";
import { byId, html, messageOf, render } from "../dom.js";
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
import { problemsView, problemView } from "./problems.js";
import { keepDrawn, OFTEN, RARELY, watch } from "./sources.js";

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

const unknownView = () => [titleCard("No such page", [], muted(link("Go to the overview", "overview")))];

/**
 * Says why the status is missing. If the node is gone and was reached at the address that the cluster knows, it links
 * to other nodes.
 * @param {unknown} error
 */
function failureNotice(error) {
  // They must be known before the node fails.
  const members = watchMembers(RARELY).answer ?? [];
  if (!error) return [];
  const isUnreachable = error instanceof ApiError && error.status === 0;
  const others = isUnreachable && members.some(({ http }) => http === location.host) ? members : [];
  const links = others
    .filter(({ http, state }) => http && http !== location.host && state === "up")
    .slice(0, OTHER_NODES_SHOWN)
    .map(({ http, name }) => html("a", { href: `http://${http}/${location.hash}` }, `Open ${name}`));
  return [`${messageOf(error)}.`, ...links];
}

/** @param {Caller} caller */
function draw(caller) {
  /** @type {Source<Status>} */
  const { answer: status, error } = watch("v1/status", OFTEN);
  // The first status must not wait behind the longer list of members.
  if (status || error) render(byId("notice"), ...failureNotice(error));
  if (!status) return;
  const { view, id, options } = currentAddress();
  const isOverview = view === "overview";
  const show = Object.hasOwn(VIEWS, view) ? VIEWS[view] : unknownView;
  render(byId("main"), ...show({ caller, status, isCurrent: !error, id, options }));
  const { title, tone } = healthOf(status, !error);
  render(byId("state"), !isOverview && html("a", { href: "#problems", class: `light ${tone}` }, title));
  document.title = [!isOverview && document.querySelector("h1")?.textContent, title, "riftmesh"]
    .filter(Boolean)
    .join(" · ");
  for (const tab of document.querySelectorAll("nav a")) {
    tab.ariaCurrent = [`#${view}`, `#${view}s`].includes(tab.getAttribute("href") ?? "") ? "page" : null;
  }
}

const caller = await signIn("read");
if (caller) {
  const redraw = keepDrawn(() => draw(caller));
  addEventListener("optionschange", redraw);
  addEventListener("keyended", () => location.reload());
  addEventListener("hashchange", () => {
    // Fields keep what was typed into them, so another address gets new ones.
    byId("main").replaceChildren();
    redraw();
    byId("main").focus({ preventScroll: true });
    scrollTo(0, 0);
  });
}
