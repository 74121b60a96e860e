// One job: its times, its worker, its progress, its steps, its error, its result and its value.

import { ApiError, get, queuePath, segment } from "./api.js";
import { h, update } from "./dom.js";
import { duration, number, sentence, time } from "./format.js";
import { progressBar } from "./jobcells.js";
import { cancel, changeJobs, retry } from "./jobchanges.js";
import { facts, shortened, shownBytes, value } from "./payload.js";
import { action, badge, card, groupName, jobLink, link, moment, note, stateBadge } from "./widgets.js";
import { cancelTree, readTimeline, resume, sendSignal, timelineCard, waitsFor } from "./workflow.js";

// A job with a large value is read again only after so long.
const largeRefreshMs = 30_000;

/** @type {Record<string, string>} */
const meanings = {
  ready: "It waits for a worker, a limit or the end of a pause.",
  blocked: "It waits for an earlier job of its key or of its name.",
  delayed: "It has not started, and is not due yet.",
  running: "A worker has it.",
  retrying: "An attempt has failed, and the next one is not due yet.",
  done: "It has succeeded.",
  dead: "It was rejected, or has used up its attempts.",
  forgotten: "It has ended, and it is no longer known how.",
};

/** @param {Job} j */
function meaning(j) {
  if (j.cancelling) return "It is cancelled, and its worker has not stopped yet.";
  if (j.dying) return "It will not start again, and waits for its dead letter. A late ack can still make it done.";
  if (j.state === "cancelled" && j.error) return sentence(j.error);
  if (j.waits_for) return `It waits for ${waitsFor(j.waits_for)}, and holds no worker.`;
  return meanings[j.state] ?? sentence(j.state);
}

/** @type {Page} */
export function jobPage({ root, topic, params, me }) {
  const group = params.get("group") ?? "";
  const id = params.get("job") ?? "";
  const content = h("div", { class: "stack" });
  root.append(content);
  let nextAt = 0;

  const load = async () => {
    /** @type {Job} */
    let j;
    try {
      j = await get(`${queuePath(topic)}/jobs/${segment(id || "-")}`, { group: group || undefined });
    } catch (error) {
      throw error instanceof ApiError && error.needsVersion ? new ApiError(400, "", error.message) : error;
    }
    if (j.suspended) j.state = "suspended";
    nextAt = (j.value?.length ?? 0) > shownBytes ? Date.now() + largeRefreshMs : 0;
    const timeline = j.workflow ? await readTimeline(topic, j) : undefined;
    const offered = me.may.includes("operate") ? changes(topic, group, j, timeline) : [];
    const buttons = offered.map(([verb, kind, change]) => h("button", { class: kind, onclick: action(() => change().then(load)) }, verb));
    const body = j.value === undefined ? undefined : shortened(j.value, j.value_encoding);
    update(content,
      h("div", { class: "bar" },
        h("div", {}, h("h2", { class: "subject" }, "Job ", h("b", {}, j.job), stateBadge(j.state), j.cancelling && badge("warn", "cancelling")),
          note(meaning(j))),
        h("div", { class: "buttons" }, buttons)),
      h("div", { class: "beside facts-right" },
        h("div", { class: "stack" },
          j.progress !== undefined && card("Progress", progressBar(j.progress), value(shortened(JSON.stringify(j.progress)))),
          j.error && j.state !== "cancelled" && card("Last error", h("pre", { class: "error", tabindex: 0 }, j.error)),
          timeline && timelineCard(timeline),
          j.result_withheld && card("Result", "You may not see the result of this job."),
          j.result !== undefined && card("Result", value(shortened(j.result, j.result_encoding))),
          card(j.task ? "Arguments" : "Value", body ? value(body) : note("It is no longer stored."))),
        card("", facts({ ...j, bytes: body?.bytes }, history(topic, group, j)))));
  };
  return async () => {
    if (Date.now() >= nextAt) await load();
  };
}

/** @typedef {[verb: string, kind: string, change: () => Promise<unknown>]} Offer */

/**
 * Returns what an operator can do to a job.
 * @param {string} topic
 * @param {string} group
 * @param {Job} j
 * @param {Timeline | undefined} timeline
 * @returns {Offer[]}
 */
function changes(topic, group, j, timeline) {
  const isDead = j.state === "dead";
  if (j.cancelling || j.dying || (isDead && !j.dead_letter)) return [];
  /** @type {(c: typeof retry) => Offer | false} */
  const plain = (c) => c.states.includes(j.state) && [c.verb, c.kind, () => changeJobs(c, { topic, group, state: j.state }, [j.job])];
  const isOpen = isDead ? !j.successor : cancel.states.includes(j.state);
  /** @type {(Offer | false)[]} */
  const all = timeline && isOpen ? [
    ["Signal…", "", () => sendSignal(topic, j)],
    isDead ? ["Retry", "", () => resume(topic, j, false)] : plain(retry),
    isDead && timeline.items.some((s) => s.state === "failed") && ["Skip failed…", "", () => resume(topic, j, true)],
    ["Cancel", "risky", () => cancelTree(topic, j)],
  ] : [plain(retry), plain(cancel)];
  return all.filter((offer) => offer !== false);
}

/**
 * @param {string} topic
 * @param {string} group
 * @param {Job} j
 * @returns {[string, Child][]}
 */
function history(topic, group, j) {
  const at = (/** @type {string | undefined} */ when) => when && [time(when), " ", h("small", {}, moment(when))];
  const span = (/** @type {string | undefined} */ millis) => millis && duration(Number.parseInt(millis));
  /** @type {[string, Child][]} */
  const all = [
    ["Name", j.name],
    ["Group", group && groupName(group)],
    ["Parent", j.parent && link("job", { topic: j.parent.queue, job: j.parent.job }, `${j.parent.queue}: ${j.parent.set}, child ${j.parent.index}`)],
    ["Began as", j.workflow && j.workflow !== j.job && jobLink(topic, group, j.workflow)],
    ["Published", at(j.published)],
    [j.state === "retrying" ? "Next attempt" : "Due", at(j.due)],
    ["Lease ends", at(j.lease_ends)],
    ["Ended", at(j.ended)],
    ["Reason", j.reason?.replace("_", " ")],
    ["Replaced by", j.replaced_by && jobLink(topic, group, j.replaced_by)],
    ["Attempts", j.attempts > 0 && number(j.attempts)],
    ["Attempts allowed", j.max_attempts !== undefined && (j.max_attempts > 0 ? number(j.max_attempts) : "without end")],
    ["Backoff", span(j.backoff)],
    ["Longest backoff", span(j.backoff_max)],
    ["Must start within", span(j.expires)],
    [j.state === "running" ? "Worker" : "Last worker", j.worker && link("workers", { topic }, j.worker)],
    ["Retried as", j.successor && jobLink(topic, group, j.successor)],
    ["Current job", j.current && j.current !== j.successor && jobLink(topic, group, j.current)],
    ["Dead letter in", j.dead_letter && link("dead", { topic }, j.dead_letter.topic)],
  ];
  return all.filter(([, fact]) => fact);
}
