// Answers from a copy of the site, so that it opens without a connection. A new build replaces the copy as a whole.

importScripts("build.js");

const scope = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));
/** Several sites may share an origin, so a cache is named by its folder too. */
const FOLDER = new URL(".", location.href).href;
const CACHE = `${FOLDER} ${BUILD.version}`;
/** worker.js stores a network here when it first plays. All builds share it, because files are named by their hash. */
const NETWORK_CACHE = `${FOLDER} networks`;

/** Stores this build's network for each configuration that has a stored one, so that it still plays offline. */
async function updateNetworks() {
  const cache = await caches.open(NETWORK_CACHE);
  const played = new Set();
  for (const request of await cache.keys()) {
    if (!request.url.endsWith(".json")) continue;
    // A damaged manifest must not block all later builds.
    const manifest = await (await cache.match(request))?.json().catch(console.warn);
    played.add(manifest?.configuration);
  }
  for (const { configuration, hash } of BUILD.networks) {
    const paths = BUILD.networkFiles[hash];
    const stored = await Promise.all(paths.map((path) => cache.match(path)));
    if (played.has(configuration) && !stored.every(Boolean)) await cache.addAll(paths);
  }
}

/** If this fails, the earlier build stays, and the browser tries again at the next visit. */
async function install() {
  const cache = await caches.open(CACHE);
  await cache.addAll(BUILD.files.map((path) => new Request(path, { cache: "no-cache" })));
  await updateNetworks();
  await scope.skipWaiting();
}

async function deleteOlderBuilds() {
  const networks = await caches.open(NETWORK_CACHE);
  const current = Object.values(BUILD.networkFiles).flat();
  for (const request of await networks.keys()) {
    if (!current.includes(request.url.slice(FOLDER.length))) await networks.delete(request);
  }
  for (const name of await caches.keys()) {
    if (name.startsWith(`${FOLDER} `) && name !== CACHE && name !== NETWORK_CACHE) await caches.delete(name);
  }
}

/** @param {Request} request */
async function respond(request) {
  const { origin, pathname } = new URL(request.url);
  const address = origin + pathname;
  const cacheName = address.startsWith(`${FOLDER}networks/`) ? NETWORK_CACHE : CACHE;
  const stored = await caches.match(address === FOLDER ? "index.html" : address, { cacheName });
  if (!stored) return fetch(request);
  // Some hosts redirect index.html to its folder, and a browser opens no page from a redirected response.
  return stored.redirected ? new Response(stored.body, stored) : stored;
}

scope.addEventListener("install", (event) => event.waitUntil(install()));
scope.addEventListener("activate", (event) => event.waitUntil(deleteOlderBuilds()));
scope.addEventListener("fetch", (event) => {
  if (event.request.method === "GET") event.respondWith(respond(event.request));
});
