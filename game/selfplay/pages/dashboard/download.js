// Downloads a task's file, or a network as a tar file of the folder that `model export` writes. A plain link could not
// send the key.

import { send } from "../api.js";
import { button, html } from "../dom.js";
import { failureText } from "../freshness.js";
import { announce } from "./actions.js";

const BLOCK_BYTES = 512;
const TIMEOUT_MS = 3_600_000;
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

/** @param {string} path */
const fetchFile = (path) => send(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });

/** @type {(folder: string, hash: string) => Promise<Blob>} */
async function networkArchive(folder, hash) {
  // The parcel is the manifest's length, the manifest and the weights.
  const parcel = await (await fetchFile(`v1/models/${hash}/parcel`)).arrayBuffer();
  const weightsAt = 8 + Number(new DataView(parcel).getBigUint64(0, true));
  return new Blob([
    ...tarEntry(`${folder}/manifest`, parcel.slice(8, weightsAt)),
    ...tarEntry(`${folder}/weights`, parcel.slice(weightsAt)),
    new Uint8Array(2 * BLOCK_BYTES),
  ]);
}

/** @type {Set<string>} */
const underWay = new Set();

/** @type {(name: string, read: () => Promise<Blob>) => Promise<void>} */
async function save(name, read) {
  announce(`Downloading ${name}…`);
  try {
    const href = URL.createObjectURL(await read());
    html("a", { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
  } catch (error) {
    announce(`${name} was not downloaded. ${failureText(error)}`, true);
  }
}

/**
 * Returns a handler that downloads once for a double click, and once for all clicks while the file is on its way.
 * @type {(source: string, name: string, read: () => Promise<Blob>) => (click: MouseEvent) => void}
 */
const downloading = (source, name, read) => (click) => {
  if (click.detail > 1 || underWay.has(source)) return;
  underWay.add(source);
  save(name, read).finally(() => underWay.delete(source));
};

/** @type {(configuration: string, number: number, hash: string) => HTMLElement} */
export function networkButton(configuration, number, hash) {
  const folder = `${configuration}-${number}`;
  const read = () => networkArchive(folder, hash);
  return button(`Download #${number}`, downloading(hash, `${folder}.tar`, read));
}

/** @type {(name: string, path: string) => HTMLElement} */
export function fileButton(name, path) {
  const read = async () => (await fetchFile(path)).blob();
  return button("Download", downloading(path, name.replace(/.*\//s, ""), read), { "aria-label": `Download ${name}` });
}
