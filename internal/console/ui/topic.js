// The summary of a topic: its backlog, groups and partitions.

import { address } from "./address.js";
import { get, segment } from "./api.js";
import { Charts } from "./chart.js";
import { h, update } from "./dom.js";
import { bytes, counted, duration, number, rate } from "./format.js";
import { badge, card, figure, groupLink, link, note, table, tiles, whyStill } from "./widgets.js";

/** @type {Page} */
export function topicPage({ root, topic, me }) {
  const [numbers, groups, partitions, more] = [h("div"), h("div"), h("div"), h("div")];
  const charts = new Charts(topic);
  root.append(numbers, groups, charts.element, partitions, more);
  return async () => {
    /** @type {[Overview, Topic, Broker]} */
    const [overview, stored, broker] = await Promise.all([get("v1/overview", { topic }), get(`v1/topics/${segment(topic)}`), get("v1/broker")]);
    charts.refresh(broker);
    const t = overview.items[0]; // none for a dead-letter topic that no group reads
    update(numbers, t && tiles(t, me.may.includes("read") ? address("dead", { topic }) : undefined));
    update(groups, card("Groups", t?.groups ? groupTable(t) : note("No group reads this topic, so no message counts as ready. Start one: ",
      h("code", {}, "mortarmq sub TOPIC --group NAME --from earliest"))));
    update(partitions, card(["Partitions", t?.damaged && badge("bad", "damaged")], table([
      { title: "Partition", cell: (p) => String(p.partition) },
      { title: "Stored", kind: "number", cell: (p) => figure(Number(p.messages)) },
      { title: "First", kind: "number wide", cell: (p) => p.first_seq },
      { title: "Last", kind: "number", cell: (p) => p.last_seq },
      { title: "Size", kind: "number", cell: (p) => figure(p.bytes, bytes) },
    ], stored.items)));
    update(more, configuration(stored));
  };
}

/**
 * Returns what a topic has beside its settings, if anything.
 * @param {Topic} t
 */
function configuration(t) {
  const attributes = Object.entries(t.attributes ?? {});
  if (!t.dead_letter_topic && attributes.length === 0) return undefined;
  return card("Configuration",
    t.dead_letter_topic && note("Dead letters go to the topic ", link("topic", { topic: t.dead_letter_topic }, t.dead_letter_topic), "."),
    attributes.length > 0 && table([
      { title: "Attribute", kind: "name", cell: ([name]) => name },
      { title: "Value", kind: "prose", cell: ([, value]) => value },
    ], attributes));
}

/** @param {GroupOverview} g */
function state(g) {
  if (g.still) return badge("warn", "stands still");
  if (g.state === "paused") return badge("info", "paused");
  if (g.held) return badge("info", "at its limit");
  if (g.kind !== "partitioned") return g.state === "active" ? badge("good", "running") : badge("plain", "idle");
  if (g.members === 0) return badge("plain", "no members");
  return g.state === "stable" ? badge("good", "running") : badge("info", g.state);
}

/** @param {TopicOverview} t */
function groupTable(t) {
  return [
    table([
      { title: "Group", kind: "name", cell: (g) => [groupLink(t.topic, g.group), state(g)] },
      { title: "Members", kind: "number wide", cell: (g) => (g.kind === "partitioned" ? number(g.members) : "shared") },
      { title: "Ready", kind: "number", cell: (g) => figure(g.ready) },
      ...(t.blocked > 0 ? [{ title: "Blocked", kind: "number", cell: (/** @type {GroupOverview} */ g) => figure(g.blocked) }] : []),
      { title: "In flight", kind: "number wide", cell: (g) => figure(g.in_flight) },
      { title: "Delayed", kind: "number wide", cell: (g) => figure(g.delayed) },
      { title: "Oldest", kind: "number", cell: (g) => figure(g.oldest_ms, duration) },
      { title: "Out", kind: "number wide", cell: (g) => figure(g.out_per_second, rate) },
    ], t.items, (g) => g.still && whyStill(g)),
    t.groups > t.items.length && note(`${counted(t.groups - t.items.length, "group")} with less to do are left out.`),
  ];
}
