// The table of configurations, with those that have stalled first.

/** @import { Curve } from "../curves.js" */
/** @import { Source } from "./sources.js" */
/** @import { Context, Progress, Status } from "./types" */
import { sparkline } from "../chart.js";
import { overTime, ratingSeries, seriesOf } from "../curves.js";
import { html } from "../dom.js";
import { count, rounded } from "../format.js";
import { modelLink } from "./models.js";
import { actions, ageMark, badge, card, link, loaded, table } from "./parts.js";
import { problemsOf } from "./problems.js";
import { outage, RARELY, watch, watchStatus } from "./sources.js";

const SPARKLINE_POINTS = 48;
const TONE_ORDER = ["warning", "good", "note"];

/**
 * True if a configuration is on the cluster's list, even a paused one.
 * @param {Status} status
 */
export const isLearning = ({ progress }) =>
  progress.some(({ learning }) => learning !== null && learning?.state !== "removed");

/**
 * Says whether a configuration learns, and if not, why. It has stalled if a problem says that it gets nothing done, or
 * if the planner has cut its share after rejections.
 * @type {(progress: Progress, status: Status) => {word: string, tone: string, why: string}}
 */
export function conditionOf({ configuration, learning, phase }, status) {
  if (!learning) return { word: "not listed", tone: "note", why: "" };
  const { state, reason } = learning;
  if (state === "invalid") return { word: state, tone: "warning", why: reason };
  if (state !== "learning") return { word: state, tone: "note", why: reason === state ? "" : reason };
  const problems = problemsOf(status).filter(({ subject }) => subject?.split("/")[0] === configuration);
  const stall = problems.find(({ code }) => code?.startsWith("nothing-"))?.summary.replace(`${configuration} `, "");
  const why = stall ?? reason.match(/stalled, (.*)/)?.[1];
  if (why) return { word: "stalled", tone: "warning", why };
  const deaths = problems.find(({ code }) => code === "jobs-dead");
  if (deaths) return { word: "failing", tone: "warning", why: deaths.summary };
  return { word: state, tone: "good", why: phase === "idle" ? "" : phase };
}

/** @type {(progress: Progress, status: Status, curve: Curve | undefined) => Parameters<typeof table>[1][number]} */
function row(progress, status, curve) {
  const { configuration, champion, learning, games } = progress;
  const { word, tone, why } = conditionOf(progress, status);
  const points = overTime(curve?.points ?? []);
  const present = points.at(-1);
  const run = [points[0]?.x, present?.x ?? 0];
  const [elo, speed] = [champion?.rating_milli_elo, present?.games_per_second];
  // Not every champion meets the search of two turns.
  const wins = points.findLast((point) => point.against_two_turn.games)?.against_two_turn;
  const speeds = seriesOf(points, "", (point) => point.games_per_second, "rates");
  return [
    configuration,
    link(configuration, "learning", configuration),
    html("div", { class: "condition" }, badge(tone, word), html("small", { title: why }, why)),
    champion && modelLink(configuration, champion.number),
    typeof elo === "number" && count(Math.round(elo / 1000)),
    sparkline(ratingSeries(points), run),
    wins?.games && `${Math.round((100 * wins.wins) / wins.games)}%`,
    typeof speed === "number" && rounded(Number(speed.toFixed(3))),
    sparkline(speeds, run),
    count(games),
    learning?.state === "learning" && `${Math.round(100 * learning.share)}%`,
  ];
}

/** @param {Context} context */
export function learningCard({ status }) {
  /** @type {Source<Curve[]>} */
  const curves = watch(`v1/curves?read=stale&points=${SPARKLINE_POINTS}`, RARELY);
  const rank = (/** @type {Progress} */ progress) => TONE_ORDER.indexOf(conditionOf(progress, status).tone);
  const ordered = status.progress.toSorted((a, b) => rank(a) - rank(b));
  const rows = ordered.map((progress) =>
    row(
      progress,
      status,
      curves.answer?.find(({ configuration }) => configuration === progress.configuration),
    ),
  );
  const columns = [
    ...["Configuration", "State|text", "Champion|number wide", "Elo|number", "|curve"],
    ...["Beats two-turn|number wide", "Games/s|number wide", "|curve wide", "Games|number wide", "Share|number wide"],
  ];
  return card(
    "Learning",
    [
      html("small", { class: "wide" }, "Elo is over the first champion; curves span the whole run"),
      actions(link("All models", "models")),
    ],
    ageMark(watchStatus()),
    table(columns, rows, "No configuration is being learned."),
    Boolean(curves.trouble) && !outage() && loaded(curves, () => null),
  );
}
