// The timeline of a workflow, and the changes that only a workflow has.

import { address } from "./address.js";
import { get, getValues, post, queuePath, remove, segment } from "./api.js";
import { h } from "./dom.js";
import { duration, errorLine, number, time } from "./format.js";
import { progressBar } from "./jobcells.js";
import { reportEnd } from "./jobchanges.js";
import { ask, badge, card, field, link, moment, note, toast } from "./widgets.js";

const valueBytesShown = 400;
const failuresShown = 10;
// Each refresh reads so many pages of failed children at most.
const failurePagesMax = 10;

/** @type {Record<string, string>} */
const tones = { done: "good", failed: "bad", timed_out: "warn" };

/** @type {(topic: string, j: Job) => string} */
const jobPath = (topic, j) => `${queuePath(topic)}/jobs/${segment(j.job)}`;

/** @param {WorkflowStep} s the step at which a job is suspended */
export function waitsFor(s) {
  if (s.kind === "signal") return `the signal “${s.signal ?? s.name}”`;
  return `the ${s.kind === "set" ? "children" : "end"} of “${s.name}”`;
}

/**
 * @param {string} topic
 * @param {Job} j
 * @returns {Promise<Timeline>}
 */
export async function readTimeline(topic, j) {
  /** @type {Timeline} */
  const timeline = { items: [], signals: [] };
  let after;
  do {
    /** @type {Timeline & {next?: string}} */
    const page = await getValues(`${jobPath(topic, j)}/steps`, { after, cut: valueBytesShown });
    timeline.items.push(...page.items);
    timeline.signals = page.signals ?? timeline.signals;
    after = page.next;
  } while (after);

  // The last sets come first, because they hold the workflow up.
  let pagesLeft = failurePagesMax;
  for (const s of timeline.items.toReversed()) {
    const wanted = Math.min(s.children?.failed ?? 0, failuresShown);
    s.failures = [];
    for (let from = "0"; from && s.failures.length < wanted && pagesLeft > 0; pagesLeft--) {
      const page = await get(`${jobPath(topic, j)}/children`, { set: s.name, state: "failed", after: from, max: wanted - s.failures.length });
      s.failures.push(...page.items);
      from = page.next;
    }
  }
  return timeline;
}

/** @param {Timeline} timeline */
export function timelineCard({ items, signals }) {
  return card("Workflow",
    items.length > 0 ? h("ol", { class: "timeline" }, items.map(entry)) : note("It has no steps."),
    signals.length > 0 && note("Signals that it has not taken: ", signals.map((s) => s.name).join(", ")));
}

/** @param {WorkflowStep} s */
function entry(s) {
  const tone = tones[s.state] ?? "info";
  const lasted = s.ended ? Date.parse(s.ended) - Date.parse(s.time) : 0;
  const text = s.preview ?? JSON.stringify(s.value ?? undefined);
  return h("li", { class: tone },
    h("div", { class: "head" },
      h("span", {}, h("b", {}, s.name), " ", h("small", {}, s.kind === "set" ? "children" : s.kind), " ", badge(tone, s.state.replace("_", " "))),
      h("small", {}, time(s.time), lasted >= 1000 && `, for ${duration(lasted)}`)),
    s.state === "waiting" && s.until && h("small", {}, s.kind === "signal" ? "Times out " : "Ends ", moment(s.until)),
    text && h("code", {}, text),
    children(s));
}

/** @param {WorkflowStep} s */
function children({ children: counts, queue: topic, failures = [] }) {
  if (!counts) return undefined;
  const { spawned, done, failed } = counts;
  return [
    progressBar({ done: done + failed, total: spawned }),
    h("small", {}, `${number(done)} done, ${number(failed)} failed`, topic && [" in ", link("queue", { topic }, topic)]),
    failures.map((c) => {
      const line = h("code", { class: "alarm line" }, `Child ${c.index} is ${c.state}: ${errorLine(c.error)}`);
      return c.job ? link("job", { topic, job: c.job }, line) : line; // its queue may be deleted
    }),
    failed > failures.length && h("small", {}, `Failed and not shown: ${number(failed - failures.length)}`),
  ];
}

/**
 * Asks for a signal and sends it.
 * @param {string} topic
 * @param {Job} j
 */
export async function sendSignal(topic, j) {
  const name = h("input", { name: "signal", value: j.waits_for?.signal, autocomplete: "off" });
  const value = h("textarea", { name: "value", rows: 4, placeholder: "optional", spellcheck: "false" });
  let json = "";
  let problem = "";
  do {
    const fields = [field("Signal", name), field("Value, as JSON", value), problem && h("p", { class: "alarm", role: "alert" }, problem)];
    if (!await ask("Send a signal to this job?", h("div", { class: "stack" }, fields), "Send", "primary")) return;
    json = value.value.trim() || "null";
    problem = name.value ? problemOf(json) : "The signal needs a name.";
  } while (problem);
  // The value goes as it was typed, because JavaScript would round a long number.
  await post(`${jobPath(topic, j)}/signal`, {}, new Blob([`{"signal":${JSON.stringify(name.value)},"value":${json}}`]));
  toast("The signal is sent.");
}

/** @param {string} json */
function problemOf(json) {
  try {
    JSON.parse(json);
    return "";
  } catch {
    return "The value is not JSON. Text needs double quotes.";
  }
}

/**
 * Retries a dead workflow, and opens the job in which it goes on.
 * @param {string} topic
 * @param {Job} j
 * @param {boolean} skipsFailed
 */
export async function resume(topic, j, skipsFailed) {
  const consequence = "They do not run again, and the workflow gets no result in their places. This cannot be undone.";
  if (skipsFailed && !await ask("Go on without the failed children?", consequence, "Skip them", "danger")) return;
  const { successor, warning } = await post(`${jobPath(topic, j)}/retry`, { skip_failed: skipsFailed ? "true" : undefined });
  reportEnd(warning, "The workflow goes on.");
  if (successor) location.assign(address("job", { topic, job: successor }));
}

/**
 * @param {string} topic
 * @param {Job} j
 */
export async function cancelTree(topic, j) {
  if (!await ask("Cancel this workflow?", "Its children are cancelled too, and it can never be retried.", "Cancel the workflow", "danger")) return;
  await remove(jobPath(topic, j), {});
}
