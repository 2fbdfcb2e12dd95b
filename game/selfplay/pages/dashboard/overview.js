// The first screen: health, then learning or else the newest jobs, and below them a glance at each list.

/** @import { Context } from "./types" */
import { html } from "../dom.js";
import { eventsCard } from "./events.js";
import { filesCard } from "./files.js";
import { healthCard } from "./health.js";
import { newestJobsCard, runningCard } from "./jobs.js";
import { isLearning, learningCard } from "./learning.js";
import { nodesCard } from "./nodes.js";

/** @param {Context} context */
export const overview = (context) => [
  healthCard(context),
  isLearning(context.status) ? learningCard(context) : newestJobsCard(context.caller),
  html(
    "div",
    { class: "columns" },
    runningCard(context.caller),
    nodesCard(context),
    eventsCard({}),
    filesCard(context),
  ),
];
