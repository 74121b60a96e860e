// The search box of the header: a job by its id, name or MessageId, or a topic.

import { address } from "./address.js";
import { ApiError, get } from "./api.js";
import { getOverview } from "./counts.js";
import { h, update } from "./dom.js";
import { action, badge, card, jobLink, link, note, table, topicLink } from "./widgets.js";

// A search pauses after so many requests, until the user says "Go on".
const stepsMax = 50;

/** @typedef {{topic: string, group: string, job: string}} FoundJob */

/** @type {Page} */
export function findPage({ root, params }) {
  const text = params.get("text") ?? "";
  const only = params.get("in") ?? undefined;
  const [jobsCard, topicsCard] = [card(""), h("div")];
  root.append(h("h1", {}, "Search for ", h("code", {}, text), only && ` in ${only}`), topicsCard, jobsCard);

  /** @type {FoundJob[]} */
  const jobs = [];
  /** @type {string[]} */
  const unfinished = [];
  /** @type {string | undefined} */
  let next;
  /** @type {number | undefined} how many topics match, once they were asked for */
  let topics;
  let running = false;

  /** @param {string} [refusal] */
  const draw = (refusal) => update(jobsCard, h("h2", {}, "Jobs"),
    jobs.length > 0 && table([
      { title: "Job", cell: (j) => jobLink(j.topic, j.group, j.job) },
      { title: "Queue", kind: "prose",
        cell: (j) => link("queue", { topic: j.topic, group: j.group || undefined }, j.group ? `${j.topic} · ${j.group}` : j.topic) },
    ], jobs),
    jobs.length === 0 && !running && !next &&
      note(refusal ?? "No job has this id, name or MessageId. A name is known until its job ends, and a MessageId while its message is stored."),
    unfinished.length > 0 && note("Only the first messages of these queues were read. Search all of ",
      unfinished.slice(0, 20).map((name, i) => [i > 0 && ", ", link("find", { text, in: name }, name)]), "."),
    (running || next) && h("div", { class: "foot" }, h("span", {}, next ? `The search is at ${next.split("\n")[0]}.` : "Searching…"),
      !running && h("button", { onclick: action(search) }, "Go on")));

  const search = async () => {
    running = true;
    try {
      for (let step = 1; step === 1 || (next && step <= stepsMax && root.isConnected); step++) {
        draw();
        const page = await get("v1/jobs", { find: text, topic: only, after: next });
        root.removeAttribute("aria-busy");
        jobs.push(...page.items);
        unfinished.push(...page.unfinished ?? []);
        next = page.next;
      }
    } finally {
      running = false;
    }
    draw();
    if (jobs.length === 1 && !next && topics === 0 && root.isConnected) location.replace(address("job", { ...jobs[0], group: jobs[0].group || undefined }));
  };

  return async () => {
    if (topics !== undefined) return;
    const { items, matched } = await getOverview({ search: text, max: 20 });
    update(topicsCard, items.length > 0 && card(matched > items.length ? `The first ${items.length} queues and logs` : "Queues and logs",
      h("ul", { class: "standstills" }, items.map((t) => h("li", { class: "one" }, h("span", {}, topicLink(t), badge("plain", t.kind)))))));
    topics = matched;
    try {
      await search();
    } catch (error) {
      if (error instanceof ApiError && [401, 403].includes(error.status)) return draw("Finding jobs needs the right to read them.");
      topics = undefined; // so that it goes on when the broker is back
      throw error;
    }
  };
}
