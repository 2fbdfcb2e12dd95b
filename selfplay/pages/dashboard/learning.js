// One section per configuration: its champion, curves, candidates and last verdicts.

/** @import { Caller } from "../sign-in.js" */
/** @import { Cluster, CurvePoint, Model, Progress } from "./types" */
import { html } from "../dom.js";
import { promoteButton } from "./actions.js";
import { chart, inSteps } from "./chart.js";
import { badge, count, details, heading, row, rows } from "./format.js";

const VERDICTS_SHOWN = 3;
const LOSSES = { training_policy: "policy", training_value: "value", validation_policy: "validation policy" };

/**
 * @param {Cluster} cluster
 * @param {Caller} caller
 */
export function learningSections({ status, curves = [], candidates = [] }, caller) {
  return (status?.progress ?? []).map((progress) => {
    const { configuration } = progress;
    const points = curves.find((curve) => curve.configuration === configuration)?.points ?? [];
    const own = candidates.filter((model) => model.configuration === configuration);
    return html(
      "section",
      { class: "card", "data-key": configuration, "aria-label": configuration },
      title(progress),
      html("div", { class: "charts" }, ...charts(points)),
      rows(modelRows(progress, own, caller), ""),
    );
  });
}

/** @param {Progress} progress */
function title({ configuration, champion, games, learning }) {
  const isLearning = learning?.state === "learning";
  return heading(
    configuration,
    learning && !isLearning && badge(learning.state === "invalid" ? "warning" : "note", learning.state),
    details(
      `${count(games)} games`,
      isLearning && `${Math.round(100 * learning.share)}% of the effort`,
      learning?.reason,
    ),
    champion && html("a", { href: `play#${configuration}` }, `Play champion #${champion.number}`),
  );
}

/** @param {CurvePoint[]} curve */
function charts(curve) {
  /** @type {(name: string, read: (point: CurvePoint) => (number | null)[]) => import("./chart.js").Series} */
  const series = (name, read) => ({
    name,
    points: curve.flatMap((point) => {
      const [value, error] = read(point);
      return typeof value === "number" ? { ms: point.at_ms, date: point.date, value, error: error ?? 0 } : [];
    }),
  });
  const losses = Object.entries(LOSSES).map(([key, name]) => series(name, (point) => [point.losses[key]]));
  const speed = inSteps(series("self-play", (point) => [point.games_per_second]));
  return [
    chart("Rating in Elo", [series("champion", (point) => [point.elo, point.elo_error])], "No rated champion yet"),
    chart("Losses", losses, "No training yet"),
    chart("Games per second", [speed], "Not measured yet"),
  ];
}

/** @type {(progress: Progress, candidates: Model[], caller: Caller) => HTMLElement[]} */
function modelRows({ champion, verdicts }, candidates, caller) {
  /** @type {(number: number, state: HTMLElement, text: string, action?: HTMLElement | null) => HTMLElement} */
  const modelRow = (number, state, text, action) =>
    row(`${number}`, [html("strong", {}, `#${number}`), state], [text], [action]);
  // The candidates are read less often than the verdicts.
  const undecided = candidates.filter(({ entry }) => !verdicts.some(({ number }) => number === entry.number));
  const recent = verdicts.toReversed().filter(({ number }, age) => age < VERDICTS_SHOWN || number === champion?.number);
  return [
    ...undecided.map((model) => {
      const { wins, losses } = model.entry.evidence;
      const score = wins + losses ? `${wins} won and ${losses} lost so far` : "No match yet";
      const promote = wins + losses ? promoteButton(caller, model, champion?.model ?? null) : null;
      return modelRow(model.entry.number, badge("note", "candidate"), score, promote);
    }),
    ...recent.map(({ number, promoted, reason }) => {
      const verdict = badge("note", promoted ? "promoted" : "rejected");
      return modelRow(number, number === champion?.number ? badge("good", "champion") : verdict, reason);
    }),
  ];
}
