// Builds and updates elements. Strings always become text nodes, so nothing that people typed can become markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Attributes */

/** @param {Child[]} children */
const toNodes = (children) =>
  children.flatMap((child) => (child instanceof Node ? child : child ? new Text(child) : []));

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if ((value ?? false) !== false) element.setAttribute(name, String(value));
  }
  element.append(...toNodes(children));
  return element;
}

/** @type {(tag: string, attributes?: Attributes, ...children: Child[]) => HTMLElement} */
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes?: Attributes, ...children: Child[]) => SVGElement} */
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** @type {(label: string, onClick: () => void, attributes?: Attributes) => HTMLElement} */
export const button = (label, onClick, attributes = {}) =>
  Object.assign(html("button", { type: "button", ...attributes }, label), { onclick: onClick });

/** @param {string} id */
export const byId = (id) => typedById(id, HTMLElement);

/**
 * @template {Element} E
 * @param {string} id
 * @param {new () => E} type
 */
export function typedById(id, type) {
  const element = document.getElementById(id);
  if (element instanceof type) return element;
  throw new Error(`the page has no ${type.name} #${id}`);
}

/** The handlers that `render` carries over to an element that it keeps. */
const HANDLERS = [
  "onclick",
  "oninput",
  "onsubmit",
  "onkeydown",
  "onblur",
  "onpointerdown",
  "onpointermove",
  "onpointerleave",
];

/** @param {Node} node */
const identity = (node) => `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;

/**
 * Gives `parent` these children. Existing nodes with the same tag and `data-key` are changed in place, so that focus,
 * selected text and scrolling survive a live update.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  const unused = [...parent.childNodes];
  const wanted = toNodes(children).map((fresh) => {
    const index = unused.findIndex((old) => identity(old) === identity(fresh));
    return index < 0 ? fresh : update(unused.splice(index, 1)[0], fresh);
  });
  for (const old of unused) old.remove();
  for (const [index, node] of wanted.entries()) {
    if (parent.childNodes[index] === node) continue;
    const focused = document.activeElement;
    parent.insertBefore(node, parent.childNodes[index] ?? null);
    // Moving an element takes the focus from it.
    if (focused instanceof HTMLElement && node.contains(focused)) focused.focus({ preventScroll: true });
  }
}

/** @type {(old: Node, fresh: Node) => Node} */
function update(old, fresh) {
  if (old instanceof Element && fresh instanceof Element) {
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    if (old instanceof HTMLElement) for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(fresh, name));
    render(old, ...fresh.childNodes);
  } else if (old.nodeValue !== fresh.nodeValue) {
    old.nodeValue = fresh.nodeValue;
  }
  return old;
}

/**
 * Opens a form as a modal dialog. It stays open and shows the error if `submit` fails.
 * @param {string} title
 * @param {Child[]} content
 * @param {string} verb the label of the confirming button
 * @param {(fields: FormData, report: (trouble: string) => void, closed: AbortSignal) => Promise<unknown>} submit
 */
export function openDialog(title, content, verb, submit) {
  const error = html("p", { class: "error", role: "alert" });
  const back = button("Back", () => dialog.close());
  const buttons = html("div", { class: "buttons" }, back, html("button", { class: "primary" }, verb));
  const form = fill(document.createElement("form"), {}, [html("h2", {}, title), ...content, error, buttons]);
  const dialog = fill(document.createElement("dialog"), { "aria-label": title }, [form]);
  const closing = new AbortController();
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = "true";
    try {
      await submit(new FormData(form), (trouble) => render(error, trouble), closing.signal);
      dialog.close();
    } catch (failure) {
      render(error, messageOf(failure));
    }
    form.ariaBusy = null;
  };
  dialog.onclose = () => {
    closing.abort();
    dialog.remove();
  };
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {unknown} error */
export const messageOf = (error) => capitalize(error instanceof Error ? error.message : String(error));
