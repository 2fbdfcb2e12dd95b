// Runs the WebAssembly module of game/site/src/exports.rs for site/backend.js.

importScripts("build.js");

/** The longest time for which a search keeps other requests waiting. */
const TURN_MS = 20;
/** A cache of service-worker.js, which does not see the requests of the first visit. */
const NETWORK_CACHE = `${new URL(".", location.href).href} networks`;

/** @typedef {{answer?: unknown, error?: string, network?: string} | null} Reply null while a search goes on */
/** @typedef {(name: string, input: Uint8Array[], ...numbers: (number | bigint)[]) => Reply} Engine */

const encoder = new TextEncoder();
const decoder = new TextDecoder();
/** @type {Promise<Engine> | undefined} */
let starting;
/** @type {Map<string, Promise<void>>} The networks on their way, by hash. Requests that need the same one share it. */
const loading = new Map();

/**
 * @param {string} path
 * @param {string} what names the file for people
 */
async function download(path, what) {
  let advice = "Connect once, and try again.";
  try {
    const response = await fetch(path);
    // A new build deletes the networks that an open page still lists.
    if (response.status === 404) advice = "The site may have changed. Reload the page.";
    if (!response.ok) throw new Error(`HTTP status ${response.status}`);
    return new Uint8Array(await response.arrayBuffer());
  } catch (error) {
    throw new Error(`${what} could not be downloaded (${messageOf(error)}). ${advice}`);
  }
}

/** @param {unknown} error */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @returns {Promise<Engine>} */
async function start() {
  // Streaming would depend on the content type that the file server sends.
  const { instance } = await WebAssembly.instantiate(await download("riftmesh.wasm", "The engine")).catch((error) => {
    throw new Error(`The engine cannot start; it needs a browser with WebAssembly SIMD (${messageOf(error)}).`);
  });
  const exports = /** @type {Record<string, any>} */ (instance.exports);
  /** @param {number} length */
  const buffer = (length) => {
    // This may grow the memory, which replaces its ArrayBuffer.
    const address = exports.buffer(length) >>> 0;
    return new Uint8Array(exports.memory.buffer, address, length);
  };
  /** @type {Engine} */
  const engine = (name, input, ...numbers) => {
    const memory = buffer(input.reduce((sum, part) => sum + part.length, 0));
    let offset = 0;
    for (const part of input) {
      memory.set(part, offset);
      offset += part.length;
    }
    return JSON.parse(decoder.decode(buffer(exports[name](...numbers))));
  };
  const offered = engine("offer_networks", [encoder.encode(JSON.stringify(BUILD.networks))]);
  if (offered?.error) throw new Error(`The site's list of networks is invalid: ${offered.error}`);
  return engine;
}

/**
 * @param {Engine} engine
 * @param {string} hash
 */
async function loadNetwork(engine, hash) {
  const what = `The network for ${BUILD.networks.find((network) => network.hash === hash)?.configuration}`;
  const paths = BUILD.networkFiles[hash];
  const files = await Promise.all(paths.map((path) => download(path, what)));
  const loaded = engine("load_network", files, files[0].length);
  if (loaded?.error) throw new Error(`${what} cannot be used: ${loaded.error}`);
  // Without HTTPS there is no cache, which the page has said already.
  if (!self.caches) return;
  try {
    const cache = await caches.open(NETWORK_CACHE);
    await Promise.all(paths.map((path, index) => cache.put(path, new Response(files[index]))));
  } catch (error) {
    postMessage({ warning: `${what} is not stored for offline play (${messageOf(error)}).` });
  }
}

/** Lets waiting requests in. Browsers delay a timer, but not a message. */
function yieldTurn() {
  const { port1, port2 } = new MessageChannel();
  return new Promise((resolve) => {
    port1.onmessage = resolve;
    port2.postMessage(null);
  }).finally(() => port1.close());
}

/**
 * @param {number} id
 * @param {string} route
 * @param {string} body
 */
async function reply(id, route, body) {
  starting ??= start();
  const engine = await starting.catch((error) => {
    starting = undefined;
    throw error;
  });
  const input = [encoder.encode(body)];
  const [seed] = crypto.getRandomValues(new BigUint64Array(1));
  const ask = () => (route === "move" ? engine("start_move", input, id, seed) : engine(route, input));
  let reply = ask();
  while (reply?.network) {
    const hash = reply.network;
    const load = loading.get(hash) ?? loadNetwork(engine, hash).finally(() => loading.delete(hash));
    loading.set(hash, load);
    await load;
    reply = ask();
  }
  const began = performance.now();
  for (let turnEnd = began + TURN_MS; !reply;) {
    const now = performance.now();
    reply = engine("continue_move", [], id, now - began);
    if (!reply && now > turnEnd) {
      await yieldTurn();
      turnEnd = performance.now() + TURN_MS;
    }
  }
  return reply;
}

self.onmessage = async ({ data: { id, route, body } }) => {
  try {
    postMessage({ id, ...(await reply(id, route, body)) });
  } catch (error) {
    // A panic leaves the module unusable, so the next request starts a new one.
    const panicked = error instanceof WebAssembly.RuntimeError;
    if (panicked) starting = undefined;
    postMessage({ id, error: panicked ? `The engine failed (${error.message}).` : messageOf(error) });
  }
};
