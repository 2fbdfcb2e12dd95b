// The first screen: health, then learning, and below them a glance at each list.

/** @import { Context } from "./types" */
import { html } from "../dom.js";
import { eventsCard } from "./events.js";
import { filesCard } from "./files.js";
import { healthCard } from "./health.js";
import { jobsCard } from "./jobs.js";
import { learningCard } from "./learning.js";
import { nodesCard } from "./nodes.js";

/** @param {Context} context */
export const overview = (context) => [
  healthCard(context),
  learningCard(context),
  html(
    "div",
    { class: "columns" },
    jobsCard("Running", { state: "running" }, "No job is running.", context.status.jobs.running),
    nodesCard(context),
    eventsCard({}),
    filesCard(context),
  ),
];
