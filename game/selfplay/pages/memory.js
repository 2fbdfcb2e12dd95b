// What the pages keep in the browser. Where that blocks storage, they keep it until they are left.

/** @typedef {"localStorage" | "sessionStorage"} Store */

/** @type {Map<string, string>} */
const unstored = new Map();

/** @type {(store: Store, name: string) => string | null} */
export function recall(store, name) {
  try {
    return unstored.get(name) ?? window[store].getItem(name);
  } catch {
    return null;
  }
}

/** True if `name` would be lost by a reload. */
export const isUnstored = (/** @type {string} */ name) => unstored.has(name);

/** @type {(store: Store, name: string, value: string | null) => void} */
export function remember(store, name, value) {
  unstored.delete(name);
  try {
    if (value === null) window[store].removeItem(name);
    else window[store].setItem(name, value);
  } catch {
    if (value !== null) unstored.set(name, value);
  }
}
