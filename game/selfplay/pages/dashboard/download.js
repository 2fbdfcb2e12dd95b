// Downloads a task's file, or a network as a tar file of the folder that `model export` writes. A plain link could not
// send the key.

import { send, throwNoAnswer } from "../api.js";
import { button, byId, html } from "../dom.js";
import { failureText, insist } from "../freshness.js";
import { announce } from "./actions.js";

const BLOCK_BYTES = 512;
/** A large file may take this long before the page doubts that it comes. */
const USUAL_MS = 600_000;
const KEPT_MS = 60_000;

/**
 * Returns a file's header, its bytes and its padding in the ustar format.
 * @type {(name: string, bytes: ArrayBuffer) => BlobPart[]}
 */
function tarEntry(name, bytes) {
  const header = new Uint8Array(BLOCK_BYTES);
  /** @type {(at: number, text: string) => void} */
  const put = (at, text) => header.set(new TextEncoder().encode(text), at);
  /** @type {(at: number, digits: number, value: number) => void} */
  const putOctal = (at, digits, value) => put(at, `${value.toString(8).padStart(digits, "0")}\0`);
  put(0, name);
  putOctal(100, 7, 0o644);
  putOctal(108, 7, 0);
  putOctal(116, 7, 0);
  putOctal(124, 11, bytes.byteLength);
  putOctal(136, 11, Math.floor(Date.now() / 1000));
  // The checksum counts its own field as spaces. The 0 after it marks a regular file.
  put(148, "        0");
  put(257, "ustar\x0000");
  putOctal(
    148,
    6,
    header.reduce((sum, byte) => sum + byte, 0),
  );
  return [header, bytes, new Uint8Array((BLOCK_BYTES - (bytes.byteLength % BLOCK_BYTES)) % BLOCK_BYTES)];
}

/** @type {(folder: string, hash: string, signal: AbortSignal) => Promise<Blob>} */
async function networkArchive(folder, hash, signal) {
  // The parcel is the manifest's length, the manifest and the weights.
  const parcel = await (await send(`v1/models/${hash}/parcel`, { signal })).arrayBuffer().catch(throwNoAnswer);
  const weightsAt = 8 + Number(new DataView(parcel).getBigUint64(0, true));
  return new Blob([
    ...tarEntry(`${folder}/manifest`, parcel.slice(8, weightsAt)),
    ...tarEntry(`${folder}/weights`, parcel.slice(weightsAt)),
    new Uint8Array(2 * BLOCK_BYTES),
  ]);
}

/** @type {Set<string>} */
const underWay = new Set();

/** @typedef {(signal: AbortSignal) => Promise<Blob>} ReadFile */

/** @type {(name: string, read: ReadFile) => Promise<void>} */
async function save(name, read) {
  const [stop, trouble] = [new AbortController(), html("span", {})];
  const { signal } = stop;
  const line = html(
    "p",
    {},
    `Downloading ${name}… `,
    trouble,
    button("Stop", () => stop.abort()),
  );
  byId("result").append(line);
  try {
    const report = (/** @type {string} */ text) => trouble.replaceChildren(text);
    const href = URL.createObjectURL(await insist(() => read(signal), report, { usualMs: USUAL_MS, signal }));
    html("a", { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
  } catch (error) {
    if (!signal.aborted) announce(`${name} was not downloaded. ${failureText(error)}`, true);
  } finally {
    line.remove();
  }
}

/**
 * Returns a handler that downloads once for a double click, and once for all clicks while the file is on its way.
 * @type {(source: string, name: string, read: ReadFile) => (click: MouseEvent) => void}
 */
const downloading = (source, name, read) => (click) => {
  if (click.detail > 1 || underWay.has(source)) return;
  underWay.add(source);
  save(name, read).finally(() => underWay.delete(source));
};

/** @type {(configuration: string, number: number, hash: string) => HTMLElement} */
export function networkButton(configuration, number, hash) {
  const folder = `${configuration}-${number}`;
  /** @type {ReadFile} */
  const read = (signal) => networkArchive(folder, hash, signal);
  return button(`Download #${number}`, downloading(hash, `${folder}.tar`, read));
}

/**
 * Returns a reader that goes on where its last try has broken off. The server gives its reason only to such a request.
 * @type {(path: string, isUnchanged: () => Promise<boolean>) => ReadFile}
 */
function resuming(path, isUnchanged) {
  /** @type {Uint8Array<ArrayBuffer>[]} */
  const parts = [];
  let bytes = 0;
  return async (signal) => {
    const { body, status } = await send(path, { signal, headers: bytes ? { Range: `bytes=${bytes}-` } : {} });
    // A proxy may ignore the range.
    if (status !== 206) [parts.length, bytes] = [0, 0];
    const write = (/** @type {Uint8Array<ArrayBuffer>} */ part) => {
      parts.push(part);
      bytes += part.length;
    };
    await body?.pipeTo(new WritableStream({ write })).catch(throwNoAnswer);
    if (status === 206 && !(await insist(isUnchanged, () => {}, { signal })))
      throw new Error("a later attempt has replaced the file");
    return new Blob(parts);
  };
}

/** @type {(name: string, path: string, isUnchanged: () => Promise<boolean>) => HTMLElement} */
export function fileButton(name, path, isUnchanged) {
  const download = (/** @type {MouseEvent} */ click) =>
    downloading(path, name.replace(/.*\//s, ""), resuming(path, isUnchanged))(click);
  return button("Download", download, { "aria-label": `Download ${name}` });
}
