// Downloads a network as a tar file of the folder that `model export` writes. A plain link could not send the key.

import { send } from "../api.js";
import { button, html, messageOf } from "../dom.js";
import { announce } from "./actions.js";

const BLOCK_BYTES = 512;
/** The largest networks have 32 MiB. */
const TIMEOUT_MS = 600_000;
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

/** @type {(folder: string, hash: string) => Promise<void>} */
async function download(folder, hash) {
  const response = await send(`v1/models/${hash}/parcel`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  // The parcel is the manifest's length, the manifest and the weights.
  const parcel = await response.arrayBuffer();
  const weightsAt = 8 + Number(new DataView(parcel).getBigUint64(0, true));
  const archive = new Blob([
    ...tarEntry(`${folder}/manifest`, parcel.slice(8, weightsAt)),
    ...tarEntry(`${folder}/weights`, parcel.slice(weightsAt)),
    new Uint8Array(2 * BLOCK_BYTES),
  ]);
  const href = URL.createObjectURL(archive);
  html("a", { href, download: `${folder}.tar` }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
}

/** @type {(configuration: string, number: number, hash: string) => HTMLElement} */
export const downloadButton = (configuration, number, hash) =>
  button(`Download #${number}`, () => {
    announce(`Downloading #${number}…`);
    download(`${configuration}-${number}`, hash).catch((error) => announce(messageOf(error)));
  });
