// The list of models, newest first.

/** @import { Source } from "./sources.js" */
/** @import { Context, Model } from "./types" */
import { clockTime, count } from "../format.js";
import { filter, filters, isFound, meets, paged, tally } from "./lists.js";
import { badge, link, loaded, table, titleCard } from "./parts.js";
import { SOMETIMES, watch } from "./sources.js";

/** @type {(configuration: string, number: number, text?: string) => HTMLElement} */
export const modelLink = (configuration, number, text = `#${number}`) =>
  link(text, "model", `${number}:${configuration}`);

/** @param {Model} model */
function stateOf({ champion, skipped, entry: { state } }) {
  if (champion || skipped) return champion ? "champion" : "skipped";
  return (typeof state === "string" ? state : Object.keys(state)[0]).replace("-", " ");
}

/** @param {Model["entry"]["evidence"]} evidence */
export function scoreOf({ wins, losses, openings }) {
  if (!openings) return `${wins} games won and ${losses} lost`;
  const sum = (/** @type {number[]} */ counts) => counts.reduce((all, one) => all + one, 0);
  const half = Math.floor(openings.length / 2);
  const [won, lost] = [sum(openings.slice(-half)), sum(openings.slice(0, half))];
  return `${won} of ${sum(openings)} openings won and ${lost} lost (games ${wins}-${losses})`;
}

/** @param {Model} model */
export const modelBadge = (model) => badge(model.champion ? "good" : "note", stateOf(model));

/** @param {Model} model */
export function verdictOf({ entry: { state, verdict, evidence } }) {
  if (typeof state !== "string") return Object.values(state)[0].reason;
  const games = evidence.wins + evidence.losses;
  return state !== "candidate" ? verdict : games ? `${scoreOf(evidence)} so far` : "no match yet";
}

/** @param {Model[]} models */
export const modelTable = (models) =>
  table(
    ["Model", "State", "Elo|number", "Verdict|text wide", "Steps|number wide", "Trained|number wide"],
    models.map((model) => {
      const { configuration, entry, rating_milli_elo: rating } = model;
      return [
        `${configuration} ${entry.number}`,
        modelLink(configuration, entry.number, `${configuration} #${entry.number}`),
        modelBadge(model),
        rating !== null && count(Math.round(rating / 1000) || 0),
        verdictOf(model),
        count(entry.record.steps),
        clockTime(model.registered_date),
      ];
    }),
    "No models.",
  );

/**
 * A number means the model's own, and not the digits in its verdict or configuration.
 * @type {(model: Model, options: import("./address.js").Options) => boolean}
 */
function isSought(model, { search = "" }) {
  const { number, record } = model.entry;
  return search.split(/\s+/).every((word) => {
    const isNumber = /^#?\d+$/.test(word);
    const texts = isNumber ? [] : [model.configuration, verdictOf(model)];
    return word.replace("#", "") === String(number) || isFound({ search: word }, texts, record.hash);
  });
}

/** @param {Context} context */
export function modelsView({ options }) {
  /** @type {Source<Model[]>} */
  const source = watch("v1/models?read=stale", SOMETIMES);
  /** @type {Record<string, (model: Model) => string>} */
  const readers = { configuration: (model) => model.configuration, state: stateOf };
  const menus = Object.entries(readers).map(([name, read]) => filter(name, options, tally(source.answer ?? [], read)));
  const list = loaded(source, (models) => {
    const matching = models.filter(
      (model) =>
        Object.entries(readers).every(([name, read]) => meets(options[name], read(model))) && isSought(model, options),
    );
    return paged(
      matching.sort((a, b) => b.entry.registered - a.entry.registered),
      options,
      modelTable,
    );
  });
  return [titleCard("Models", [], filters(options, "Number, hash or verdict", ...menus), list)];
}
