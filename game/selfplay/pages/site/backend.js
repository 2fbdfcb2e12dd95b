// Takes the place of play/backend.js in the static site: a Web Worker answers instead of a server.

/** @import * as Served from "../play/backend.js" */
import { html, messageOf } from "../dom.js";

/** @type {Map<number, {resolve: (answer: any) => void, reject: (error: Error) => void}>} */
const waiting = new Map();
let lastId = 0;
/** @type {Worker | undefined} */
let worker;

/** The page's content security policy accepts the address of a script only from a Trusted Types policy. */
const trusted = Reflect.get(window, "trustedTypes")?.createPolicy("workers", { createScriptURL: String });
/** @type {(path: string) => string} */
const scriptAddress = (path) => trusted?.createScriptURL(path) ?? path;

function startWorker() {
  const started = new Worker(scriptAddress("worker.js"));
  started.onmessage = ({ data: { id, answer, error, warning } }) => {
    if (warning) document.getElementById("site")?.append(" ", html("strong", { role: "alert" }, warning));
    else if (error) waiting.get(id)?.reject(new Error(error));
    else waiting.get(id)?.resolve(answer);
    waiting.delete(id);
  };
  started.onerror = () => {
    for (const { reject } of waiting.values()) reject(new Error("The engine could not be loaded. Reload the page."));
    waiting.clear();
    started.terminate();
    worker = undefined;
  };
  return started;
}

/**
 * @param {string} route the last part of the server's path
 * @param {object} [body]
 * @returns {Promise<any>}
 */
function call(route, body = {}) {
  return new Promise((resolve, reject) => {
    worker ??= startWorker();
    waiting.set(++lastId, { resolve, reject });
    worker.postMessage({ id: lastId, route, body: JSON.stringify(body) });
  });
}

/**
 * Has the browser store the site, and returns a sentence that says whether it did.
 * @param {boolean} hasNetworks
 */
async function storeForOffline(hasNetworks) {
  if (!navigator.serviceWorker) return "This browser does not store the page for offline play, which needs HTTPS.";
  try {
    const stored = await navigator.serviceWorker.register(scriptAddress("service-worker.js"), {
      updateViaCache: "none",
    });
    const coming = stored.installing ?? stored.waiting;
    while (!stored.active) {
      if (!coming || coming.state === "redundant") throw new Error("a file could not be stored");
      await new Promise((resolve) => coming.addEventListener("statechange", resolve, { once: true }));
    }
    return `Ready for offline play${hasNetworks ? ", with each network that has already played here" : ""}.`;
  } catch (error) {
    return `Not stored for offline play: ${messageOf(error)}.`;
  }
}

/** Says who plays, and whether the page works offline. */
async function showFooter() {
  const { players } = await fetchPlayers();
  const trained = players.filter(({ hash }) => hash).map(({ configuration }) => configuration);
  const others = trained.length < players.length ? " A heuristic search plays the other configurations." : "";
  const opponents = trained.length
    ? `A trained network plays ${new Intl.ListFormat("en-GB").format(trained)}.${others}`
    : "A heuristic search plays, because this site has no trained network.";
  const footer = html("footer", { id: "site", class: "muted" }, `Everything runs in your browser. ${opponents}`);
  document.body.append(footer);
  storeForOffline(trained.length > 0).then((sentence) => footer.append(" ", sentence));
}

/** @type {typeof Served.connect} */
export async function connect() {
  try {
    await showFooter();
    return true;
  } catch (error) {
    document.getElementById("notice")?.replaceChildren(messageOf(error));
    return false;
  }
}

/** @type {typeof Served.fetchPlayers} */
export const fetchPlayers = () => call("players");

/** @type {typeof Served.fetchBoard} */
export const fetchBoard = (request) => call("board", request);

/** @type {typeof Served.fetchMove} */
export const fetchMove = (request) => call("move", request);

/** @type {typeof Served.fetchPredictions} */
export const fetchPredictions = (request) => call("predict", request);
