// Follows the node's server-sent events. `EventSource` cannot send a key, so this reads them with `fetch`.

import { retryDelay, send, sleep } from "../api.js";

const RECONNECT_MS = 2000;
/** The node sends a comment every 10 s, so a longer silence means that the connection is dead. */
const SILENCE_MS = 25_000;

/**
 * Reports the name of each event, and `closed` when the stream breaks, until `stop` is signalled. It does not resume by
 * event id, because the dashboard reads the state afresh after reconnecting.
 * @type {(onEvent: (name: string) => void, stop: AbortSignal) => Promise<void>}
 */
export async function followEvents(onEvent, stop) {
  for (;;) {
    const wait = await readStream(onEvent, stop).catch(retryDelay);
    if (stop.aborted) return;
    onEvent("closed");
    await sleep(wait || RECONNECT_MS);
  }
}

/** @type {(onEvent: (name: string) => void, stop: AbortSignal) => Promise<undefined>} */
async function readStream(onEvent, stop) {
  const silence = new AbortController();
  const startWatchdog = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let watchdog = startWatchdog();
  const signal = AbortSignal.any([stop, silence.signal]);
  const { body } = await send("v1/events", { accept: "text/event-stream", signal });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  while (reader) {
    const { done, value } = await reader.read();
    clearTimeout(watchdog);
    if (done) return;
    watchdog = startWatchdog();
    const lines = (unfinished + value).split("\n");
    unfinished = lines.pop() ?? "";
    for (const line of lines) if (line.startsWith("event:")) onEvent(line.slice("event:".length).trim());
  }
}
