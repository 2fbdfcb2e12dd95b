// The list of problems, worst first, and the view of one.

/** @import { Context, Problem, Status } from "./types" */
import { html } from "../dom.js";
import { clockTime, count, duration } from "../format.js";
import { addressOf } from "./address.js";
import { eventsCard } from "./events.js";
import { filter, filters, isFound, meets, paged, tally } from "./lists.js";
import { watchMembers } from "./nodes.js";
import { ageMark, badge, card, details, fields, link, muted, prose, table, titleCard } from "./parts.js";
import { RARELY, watchStatus } from "./sources.js";

/**
 * Older voters give only summaries.
 * @type {(status: Status) => Problem[]}
 */
export const problemsOf = ({ problem_details, problems }) =>
  problem_details?.length ? problem_details : problems.map((summary) => ({ severity: "warning", summary }));

/**
 * Replaces the notes about several workers that are gone with one.
 * @type {(problems: Problem[]) => Problem[]}
 */
export function foldGoneWorkers(problems) {
  const isNote = (/** @type {Problem} */ { code, severity }) => code === "worker-gone" && severity === "note";
  const gone = problems.filter(isNote).length;
  if (gone < 2) return problems;
  const summary = `${count(gone)} workers are gone`;
  return [...problems.filter((problem) => !isNote(problem)), { severity: "note", summary, code: "worker-gone" }];
}

/** @param {Problem} problem */
const problemAddress = ({ code, subject }) =>
  subject ? addressOf("problem", `${code}/${subject}`) : addressOf("problems", "", { code });

/** @param {Problem} problem */
const severityBadge = ({ severity, silenced }) => (silenced ? badge("note", "silenced") : badge(severity, severity));

/** @param {Problem} problem */
const summaryLink = (problem) => html("a", { href: problemAddress(problem) }, problem.summary.replaceAll("`", ""));

/** @param {Problem} problem */
export const problemLine = (problem) =>
  html(
    "li",
    { "data-key": problemAddress(problem) },
    severityBadge(problem),
    summaryLink(problem),
    details(problem.age_ms && `for ${duration(problem.age_ms)}`),
  );

/** @param {Problem[]} problems */
const problemTable = (problems) =>
  table(
    ["Severity", "Problem|text", "For|number wide"],
    problems.map((problem) => [
      problemAddress(problem),
      severityBadge(problem),
      [summaryLink(problem), html("small", {}, ...prose(problem.advice ?? ""))],
      problem.age_ms && duration(problem.age_ms),
    ]),
    "No problems.",
  );

/** @param {Problem[]} problems */
export const problemsCard = (problems) =>
  problems.length > 0 && card("Problems", [], ageMark(watchStatus()), problemTable(problems));

/** @param {Context} context */
export function problemsView({ status, options }) {
  const all = problemsOf(status);
  const matching = all.filter(
    ({ severity, code = "", summary }) =>
      meets(options.severity, severity) && meets(options.code, code) && isFound(options, [code, summary]),
  );
  const menus = /** @type {const} */ (["severity", "code"]).map((name) => {
    const choices = tally(all, (problem) => problem[name] ?? "");
    return filter(name, options, choices);
  });
  const shown = options.code || options.search ? matching : foldGoneWorkers(matching);
  const list = paged(shown, options, problemTable);
  return [titleCard("Problems", [], filters(options, "Search", ...menus), ageMark(watchStatus()), list)];
}

/**
 * Links the job, configuration or node that a problem is about.
 * @type {(subject: string, status: Status) => Node | string}
 */
function subjectLink(subject, status) {
  const [configuration, kind] = subject.split("/");
  if (/^j\d+$/.test(subject)) return link(subject, "job", subject);
  if (status.progress.some((progress) => progress.configuration === configuration)) {
    return kind ? link(subject, "jobs", "", { configuration, state: "dead" }) : link(subject, "learning", subject);
  }
  return watchMembers(RARELY).answer?.some(({ name }) => name === subject) ? link(subject, "node", subject) : subject;
}

/** @param {Context} context */
export function problemView({ status, id }) {
  const [, code, subject] = id.match(/^([^/]*)\/?(.*)$/s) ?? [];
  const problem = problemsOf(status).find((one) => one.code === code && one.subject === subject);
  const history = eventsCard({ kind: "problem" }, ({ detail }) => detail?.code === code && detail.subject === subject);
  const age = ageMark(watchStatus());
  if (!problem)
    return [titleCard(`Problem ${code}`, [], age, muted(`${subject} does not have this problem now.`)), history];
  const { summary, advice = "", since, age_ms = 0, silenced } = problem;
  const facts = fields({
    Advice: prose(advice),
    Concerns: subjectLink(subject, status),
    Since: since ? `${clockTime(since)}, for ${duration(age_ms)}` : duration(age_ms),
    Silenced: silenced && `by ${silenced.by}, for ${duration(silenced.left_ms)} more: ${silenced.reason}`,
  });
  const lead = html("p", { class: "lead" }, ...prose(summary));
  return [titleCard(`Problem ${code}`, [severityBadge(problem)], age, lead, facts), history];
}
