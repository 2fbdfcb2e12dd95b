// What the page keeps in the browser. One that blocks storage still plays, because the address holds the game.

/** @typedef {"localStorage" | "sessionStorage"} Store */

/** @type {Map<string, string>} Stands in for blocked storage until the page is left. */
const unstored = new Map();

/** @type {(store: Store, name: string) => string | null} */
export function recall(store, name) {
  try {
    return unstored.get(name) ?? window[store].getItem(name);
  } catch {
    return null;
  }
}

/** @type {(store: Store, name: string, value: string) => void} */
export function remember(store, name, value) {
  try {
    window[store].setItem(name, value);
  } catch {
    unstored.set(name, value);
  }
}
