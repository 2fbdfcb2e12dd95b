// Asks for a key where the listener needs one.

import { call, send, storedKey } from "./api.js";
import { button, byId, html, openDialog, render } from "./dom.js";
import { failureText, insist } from "./freshness.js";

/** @typedef {{scope: "read" | "play" | "submit" | "admin" | null, tenant: string | null}} Caller */

/** Takes the key from a link such as `/#key=rmk_...`, and removes it from the address and the history. */
function takeKeyOfLink() {
  const key = location.hash.match(/^#key=(\w+)$/)?.[1];
  if (!key) return false;
  storedKey.set(key);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

takeKeyOfLink();
addEventListener("hashchange", () => takeKeyOfLink() && location.reload());

let suggestedScope = "";

function drawButton() {
  const ask = () => askForKey(suggestedScope);
  render(byId("key"), storedKey.get() ? button("Forget key", forgetKey) : button("Use a key", ask));
}

for (const type of ["keyended", "keygiven"]) addEventListener(type, drawButton);

/**
 * Shows the key's button in the header, and returns the visitor's rights. Without any, it says why and returns null.
 * @param {string} scope the scope to suggest for a new key
 * @returns {Promise<Caller | null>}
 */
export async function signIn(scope) {
  const report = (/** @type {string} */ text) => render(byId("notice"), text);
  suggestedScope = scope;
  drawButton();
  try {
    /** @type {Caller} */
    const caller = await insist(() => call("v1/whoami"), report);
    const isKeyless = caller.scope === "play" && !storedKey.get();
    byId("key").hidden = isKeyless && scope === "play";
    if (caller.scope && !(isKeyless && scope !== "play")) return caller;
    report("This page needs a key.");
    askForKey(scope);
  } catch (error) {
    report(failureText(error));
  }
  return null;
}

function forgetKey() {
  storedKey.clear();
  location.reload();
}

/** @param {string} scope */
function askForKey(scope) {
  const input = html("input", { name: "key", type: "password", required: true, pattern: "[ -~]+" });
  const code = (/** @type {string} */ text) => html("code", {}, text);
  // The owner's key works only at the listener without TLS.
  const owner =
    location.protocol === "http:"
      ? ["On the node's machine, ", code("riftmesh key owner --link"), " prints a link that lets its owner in. "]
      : [];
  const create = ["Create a key with ", code(`riftmesh key create --scope ${scope}`)];
  const help = html("p", { class: "muted" }, ...owner, ...create, ". It is kept until you close this tab.");
  const ending = storedKey.ending() && html("p", {}, `Your key no longer works: ${storedKey.ending()}.`);
  openDialog("Use a key", [ending, html("label", {}, "Key", input), help], "Sign in", async (fields) => {
    const key = String(fields.get("key")).trim();
    await send("v1/whoami", { key });
    storedKey.set(key);
    if (!dispatchEvent(new Event("keygiven", { cancelable: true }))) return;
    if (!storedKey.survivesReload()) throw new Error("this browser blocks storage; allow it for this site");
    location.reload();
  });
}
