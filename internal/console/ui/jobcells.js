// What tells jobs apart in a row: the task, the arguments and the progress.

import { h } from "./dom.js";
import { number } from "./format.js";
import { badge, jobLink, link } from "./widgets.js";

/**
 * @param {string} topic
 * @param {string} group
 * @param {Job} j
 */
export const jobCell = (topic, group, j) => [
  h("span", { class: "line" },
    j.task ? link("job", { topic, group: group || undefined, job: j.job }, j.task) : jobLink(topic, group, j.job),
    j.cancelling && badge("warn", "cancelling"), j.held && badge("bad", "held")),
  j.name && h("small", { class: "line" }, j.name),
  j.preview && h("code", { class: "line faint" }, j.preview),
];

/**
 * Returns a job's error in one line. A leader of an older release sends no summary.
 * @param {string} topic
 * @param {string} group
 * @param {Job} j
 */
export const errorLink = (topic, group, j) =>
  j.error && link("job", { topic, group: group || undefined, job: j.job }, h("code", { class: "alarm line" }, j.error_summary ?? j.error));

/**
 * Returns a bar for a progress that has one of the usual shapes.
 * @param {unknown} progress
 */
export function progressBar(progress) {
  const { done, current, total, percent = progress } = Object(progress);
  const count = done ?? current;
  if (Number.isFinite(count) && Number.isFinite(total) && total > 0) return bar(count / total, `${number(count)} of ${number(total)}`);
  return Number.isFinite(percent) && percent >= 0 && percent <= 100 ? bar(percent / 100, `${Math.floor(percent)}%`) : undefined;
}

/** @type {(value: number, text: string) => Child} */
const bar = (value, text) => h("div", { class: "meter" }, h("progress", { value, "aria-label": "Progress" }), h("small", { class: "line" }, text));

/** @param {unknown} progress */
export const progressCell = (progress) => progressBar(progress) ?? h("code", {}, typeof progress === "string" ? progress : JSON.stringify(progress));
