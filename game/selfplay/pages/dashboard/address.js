// The address holds the open view with its filters, as in `#job/j113` or `#jobs?state=dead`, so that it can be shared.

/** @typedef {Record<string, string | undefined>} Options */

/** @param {Options} options */
export function queryString(options) {
  const given = Object.entries(options).flatMap(([name, value]) => (value ? [[name, value]] : []));
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/** @type {(view: string, id?: string, options?: Options) => string} */
export const addressOf = (view, id = "", options = {}) =>
  `#${view}${id && "/"}${encodeURIComponent(id).replace(/%2F|%3A/g, decodeURIComponent)}${queryString(options)}`;

/** @returns {{view: string, id: string, options: Options}} */
export function currentAddress() {
  const [, view, id, query] = (location.hash || "#overview").match(/^#([^/?]*)\/?([^?]*)(.*)$/s) ?? [];
  const options = Object.fromEntries(new URLSearchParams(query));
  try {
    return { view, id: decodeURIComponent(id), options };
  } catch {
    // A lone percent sign is part of the name.
    return { view, id, options };
  }
}

/**
 * Returns the address of the open view with other options. Any change but that of `from` leads to the first page.
 * @param {Options} changes
 */
export function changedAddress(changes) {
  const { view, id, options } = currentAddress();
  return addressOf(view, id, { ...options, from: undefined, ...changes });
}

/**
 * Changes options without a new entry in the browser's history.
 * @param {Options} changes
 */
export function changeOptions(changes) {
  history.replaceState(history.state, "", changedAddress(changes));
  dispatchEvent(new Event("optionschange"));
}
