// Answers from a copy of the site, so that it opens without a connection. A new build replaces the copy as a whole.

importScripts("build.js");

const scope = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));
/** Several sites may share an origin, so a cache is named by its folder too. worker.js uses the same name. */
const FOLDER = new URL(".", location.href).href;
const CACHE = `${FOLDER} ${BUILD.version}`;

async function install() {
  const cache = await caches.open(CACHE);
  await cache.addAll(BUILD.files.map((path) => new Request(path, { cache: "no-cache" })));
  // A network is downloaded only when it plays. One that an older build has stored is kept.
  for (const path of Object.values(BUILD.networkFiles).flat()) {
    const stored = await caches.match(path);
    if (stored) await cache.put(path, stored);
  }
  await scope.skipWaiting();
}

async function deleteOlderBuilds() {
  for (const name of await caches.keys()) {
    if (name.startsWith(`${FOLDER} `) && name !== CACHE) await caches.delete(name);
  }
}

/** @param {Request} request */
async function respond(request) {
  const { origin, pathname } = new URL(request.url);
  const address = origin + pathname;
  const stored = await caches.match(address === FOLDER ? "index.html" : address, { cacheName: CACHE });
  if (!stored) return fetch(request);
  // Some hosts redirect index.html to its folder, and a browser opens no page from a redirected response.
  return stored.redirected ? new Response(stored.body, stored) : stored;
}

scope.addEventListener("install", (event) => event.waitUntil(install()));
scope.addEventListener("activate", (event) => event.waitUntil(deleteOlderBuilds()));
scope.addEventListener("fetch", (event) => {
  if (event.request.method === "GET") event.respondWith(respond(event.request));
});
