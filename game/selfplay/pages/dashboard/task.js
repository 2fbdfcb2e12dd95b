// The cards that only users' tasks have: the result, the files and the details.

/** @import { Options } from "./address.js" */
/** @import { Source } from "./sources.js" */
/** @import { StoredFile, Task } from "./types" */
import { call, send, throwNoAnswer } from "../api.js";
import { html } from "../dom.js";
import { byteSize, clockTime, count, counted } from "../format.js";
import { queryString } from "./address.js";
import { fileButton } from "./download.js";
import { paged } from "./lists.js";
import { nodeLink } from "./nodes.js";
import { card, details, fields, joined, link, loaded, muted, table, textBox } from "./parts.js";
import { WITH_TASKS } from "./queue.js";
import { HOURLY, watch } from "./sources.js";
import { ENDED, summaryOf } from "./summary.js";

/** A browser holds a download in its memory until it is whole. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;
const SHOWN_CHARACTERS_MAX = 100_000;

/**
 * Like `call`, but numbers that JavaScript would round keep their digits, because a user's seed or id may have 64 bits.
 * @param {string} path
 */
export async function callExactly(path) {
  const text = await (await send(path, { headers: WITH_TASKS })).text().catch(throwNoAnswer);
  const rawJSON = Reflect.get(JSON, "rawJSON");
  /** @type {(key: string, value: unknown, context?: {source?: string}) => unknown} */
  const revive = (_, value, { source } = {}) =>
    source && typeof value === "number" && !Number.isSafeInteger(value) ? rawJSON(source) : value;
  return JSON.parse(text, revive);
}

/** @type {(label: string, value: unknown) => HTMLElement} */
function jsonBox(label, value) {
  const text = JSON.stringify(value, null, 2);
  const rest = text.length - SHOWN_CHARACTERS_MAX;
  return textBox(label, text.slice(0, SHOWN_CHARACTERS_MAX), rest > 0 && details(`and ${count(rest)} more characters`));
}

/** @type {(task: Task, route: string, options?: Options) => string} */
export const taskPath = ({ id, index }, route, options) =>
  `v1/tasks/${id}${route}${queryString({ index: index?.toString(), ...options })}`;

/** @type {(task: Task, folder: string, options: Options) => ReturnType<typeof loaded>} */
function fileList(task, folder, options) {
  const path = taskPath(task, "/files", { folder });
  /** @type {Source<StoredFile[]>} */
  const source = watch(`${path} at ${task.completed_at}`, HOURLY, () => call(path));
  /** @type {(name: string, sha256: string) => Promise<boolean>} */
  const isListed = async (name, sha256) =>
    (await call(path)).answer.some((/** @type {StoredFile} */ file) => file.name === name && file.sha256 === sha256);
  const download = (/** @type {StoredFile} */ { name, bytes, sha256 }) =>
    bytes > DOWNLOAD_BYTES_MAX
      ? details("too large for a browser")
      : fileButton(name, taskPath(task, "/file", { folder, name }), () => isListed(name, sha256));
  const draw = (/** @type {StoredFile[]} */ files) =>
    table(
      ["File|text", "Size|number", ""],
      files.map((file) => [file.name, file.name, byteSize(file.bytes), download(file)]),
      "There are none.",
    );
  return loaded(source, (files) => paged(files, options, draw));
}

/** @type {(task: Task) => HTMLElement | false} */
export function resultCard(task) {
  if (task.result_in_file) return card("Result", [], muted("It is kept in a file."), fileList(task, "result", {}));
  return task.result !== null && card("Result", [], jsonBox("Result", task.result));
}

/** @type {(task: Task, options: Options) => HTMLElement | false} */
export function filesCard(task, options) {
  const { id, state } = summaryOf(task);
  if (!task.has_files || !ENDED.includes(state)) return false;
  const command = html("small", {}, html("code", {}, `riftmesh job fetch ${id}`), " gets them all");
  return card("Files", [command], fileList(task, "output", options));
}

/** @param {Task} member */
function itemOf(member) {
  const path = taskPath(member, "", { item: "true" });
  /** @type {Source<Task>} */
  const source = watch(path, HOURLY, () => callExactly(path));
  return loaded(source, ({ item }) => item !== undefined && jsonBox("Item", item));
}

/** @param {Task} task */
export function taskFields(task) {
  const { id, index, array, peak_memory_mib: peak, memory_mib: reserved } = task;
  const { node } = summaryOf(task);
  return fields({
    Task: link(task.task, "jobs", "", { task: task.task }),
    Array: index !== null && link(id, "job", id),
    Name: task.name,
    Tenant: task.tenant,
    Parameters: !["null", "{}"].includes(JSON.stringify(task.params)) && jsonBox("Parameters", task.params),
    Item: index !== null && itemOf(task),
    Node: node && nodeLink(node.id, node.name),
    Memory: joined(
      peak && `${byteSize(peak * 2 ** 20)} at its peak`,
      reserved && `${byteSize(reserved * 2 ** 20)} reserved`,
    ),
    Submitted: clockTime(task.created_at),
    Started: clockTime(task.started_at),
    Ended: clockTime(task.completed_at),
    "Exit code": task.exit_code?.toString(),
    Failures: array
      ? joined(
          `${counted(task.max_retries + 1, "attempt")} for each member`,
          array.max_fails !== null && `it stops if more than ${count(array.max_fails)} fail`,
        )
      : joined(`${task.failures} of ${counted(task.max_retries + 1, "attempt")}`, task.losses && `${task.losses} lost`),
    Checkpoint: task.has_state && "its next attempt would go on from one",
    "Lost files": task.lost_files > 0 && html("span", { class: "error" }, `no running node has ${task.lost_files}`),
    Priority: String(task.priority),
  });
}
