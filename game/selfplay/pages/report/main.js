// Shows the data that `riftmesh report` has put into this page. Imports must each fit one line: see report_page.rs.

/** @import { Curve, CurveOptions } from "../curves.js" */
/** @import { Child } from "../dom.js" */
/** @import { Report } from "./types" */
import { curveCharts, curveOptions } from "../curves.js";
import { byId, html, render } from "../dom.js";
import { clockTime, counted } from "../format.js";
import { folderContents } from "./folder.js";

/** @type {Report} */
const report = JSON.parse(byId("report").textContent);

/** @type {(name: string, contents: Child[]) => HTMLElement} */
const section = (name, contents) => html("section", { class: "card", id: name }, html("h2", {}, name), ...contents);

/** @type {(curve: Curve, options: CurveOptions) => Child[]} */
function clusterContents(curve, options) {
  const { rows, date } = curve.points[curve.points.length - 1];
  return [
    html("small", {}, `${counted(rows, "row")} until ${clockTime(date)} · bands are 95% intervals`),
    curveOptions(options, (change) => show({ ...options, ...change })),
    curveCharts(curve, options),
  ];
}

/** @param {CurveOptions} options */
function show(options) {
  const sections = [
    ...(report.cluster ?? []).map((curve) => section(curve.configuration, clusterContents(curve, options))),
    ...(report.folder ?? []).map((facts) => section(facts.configuration, folderContents(facts))),
  ];
  const links = sections.map(({ id }) => html("a", { href: `#${id}` }, id));
  render(byId("main"), links.length > 1 && html("nav", { "aria-label": "Configurations" }, ...links), ...sections);
}

show({});
