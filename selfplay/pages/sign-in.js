// Asks for a key where the listener needs one.

import { call, send, storedKey } from "./api.js";
import { button, byId, html, messageOf, openDialog, render } from "./dom.js";

/** @typedef {{scope: "read" | "play" | "submit" | "admin" | null, tenant: string | null}} Caller */

/**
 * Shows the key's button in the header, and returns the visitor's rights. Without any, it says why and returns null.
 * @param {string} scope the scope to suggest for a new key
 * @returns {Promise<Caller | null>}
 */
export async function signIn(scope) {
  render(byId("key"), storedKey.get() ? button("Forget key", forgetKey) : button("Use a key", () => askForKey(scope)));
  try {
    /** @type {Caller} */
    const caller = await call("v1/whoami");
    byId("key").hidden = caller.scope === "admin" && !storedKey.get();
    if (caller.scope) return caller;
    render(byId("notice"), "This address needs a key.");
    askForKey(scope);
  } catch (error) {
    render(
      byId("notice"),
      messageOf(error),
      button("Try again", () => location.reload()),
    );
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
  const command = html("code", {}, `riftmesh key create --scope ${scope}`);
  const help = html("p", { class: "muted" }, "Create one with ", command, ". It is kept until you close this tab.");
  openDialog("Use a key", [html("label", {}, "Key", input), help], "Sign in", async (fields) => {
    const key = String(fields.get("key")).trim();
    await send("v1/whoami", { key });
    storedKey.set(key);
    location.reload();
  });
}
