// The first page: health, rates, the worst backlogs, and the nodes.

import { address } from "./address.js";
import { get } from "./api.js";
import { Charts } from "./chart.js";
import { h, update } from "./dom.js";
import { bytes, counted, duration, number, sentence } from "./format.js";
import { badge, card, figure, groupLink, link, note, table, tiles, whyStill } from "./widgets.js";

/** @type {Record<string, string[]>} tone and words, by the broker's level */
const levels = {
  healthy: ["good", "The broker is healthy"],
  soft: ["warn", "The cluster works, but one node needs attention"],
  catching_up: ["warn", "This node is catching up"],
  learner: ["warn", "This node is copying the cluster's data"],
  recovering: ["warn", "The broker is starting"],
  stopping: ["warn", "The broker is stopping"],
  disk_slow: ["warn", "The disk is slow"],
  disk_hung: ["bad", "The disk does not respond"],
  low_space: ["bad", "The disk is nearly full"],
  disk_full: ["bad", "The disk is full"],
  damaged: ["bad", "Stored messages are damaged"],
  no_relay: ["bad", "This node cannot pass requests to the leader"],
  read_only: ["bad", "The cluster accepts no messages"],
};

/** @type {Page} */
export function overviewPage({ root, me }) {
  const seesAll = me.may.includes("watch");
  const [health, numbers, backlogs, nodes] = [h("div"), h("div", { class: "stack" }), h("div", { class: "pair" }), h("div")];
  const charts = new Charts();
  charts.element.hidden = true;
  root.append(health, numbers, charts.element, backlogs, nodes);

  /** @type {Overview | undefined} */
  let sums;
  /** @type {Broker} */
  let broker;
  const drawNodes = () => update(nodes, nodeTable(broker, charts.nodes));
  return async () => {
    // A node answers this without a leader, too. So it is drawn first.
    broker = await get("v1/broker");
    update(health, healthLine(broker, sums));
    if (seesAll) {
      charts.refresh(broker, drawNodes);
      drawNodes();
    }

    /** @type {Overview[]} */
    const [still, largest, oldest] = await Promise.all(["still", "waiting", "oldest"].map((sort) => get("v1/overview", { sort, max: 5 })));
    sums = still;
    update(health, healthLine(broker, sums));
    charts.element.hidden = !seesAll || sums.topics === 0;
    if (sums.topics === 0) {
      update(numbers, seesAll ? firstSteps() : card("No topics", note("Your user may read no topic that exists.")));
      update(backlogs);
      return;
    }
    update(numbers, tiles(sums, address("dead")), sums.still > 0 && standstills(still));
    update(backlogs,
      ranking("Largest backlog", largest.items, (t) => t.ready + t.blocked, number),
      ranking("Oldest backlog", oldest.items, (t) => t.oldest_ms, duration));
  };
}

/**
 * @param {Broker} broker
 * @param {Overview | undefined} sums
 */
function healthLine(broker, sums) {
  const [tone, words] = levels[broker.level] ?? ["warn", `The broker is ${broker.level}`];
  const but = tone === "good" && sums?.still ? `, but ${counted(sums.still, "group")} ${sums.still === 1 ? "stands" : "stand"} still` : "";
  const facts = [
    sums && counted(sums.topics, "topic"),
    sums && counted(sums.groups, "group"),
    broker.version && `${counted(broker.connections, "connection")} · up ${duration(broker.uptime_s * 1000)} · ${broker.version}`,
  ];
  return h("div", { class: `health ${but ? "warn" : tone}` },
    h("h1", {}, words + but),
    broker.reason && h("p", {}, sentence(broker.reason)),
    h("p", { class: "facts" }, facts.filter(Boolean).join(" · ")));
}

function firstSteps() {
  return card("Publish your first message",
    note("This broker has no topics yet. Run this in a terminal, and watch the page:"),
    h("pre", {}, "mortarmq topics create orders\necho 'hello' | mortarmq pub orders\nmortarmq sub orders --group billing --from earliest"),
    note("In a clone of the source, write go run ./cmd/mortarmq for mortarmq. For a broker on other ports, see mortarmq --help."));
}

/** @param {Overview} overview whose topics are sorted by the groups that stand still */
function standstills(overview) {
  const rows = overview.items.flatMap((t) => t.items.filter((g) => g.still).map((g) => ({ topic: t.topic, g }))).slice(0, 5);
  return card("Why nothing moves",
    h("ul", { class: "standstills" }, rows.map(({ topic, g }) => h("li", {},
      h("div", {}, groupLink(topic, g.group),
        h("small", {}, "on ", link("topic", { topic }, topic), ` · ${number(g.ready + g.blocked + g.in_flight)} waiting`)),
      whyStill(g)))),
    overview.still > rows.length && note(link("topics", { sort: "still" }, `All ${number(overview.still)} groups that stand still`)));
}

/**
 * @param {string} title
 * @param {TopicOverview[]} topics sorted by measure
 * @param {(t: TopicOverview) => number} measure
 * @param {(n: number) => string} format
 */
function ranking(title, topics, measure, format) {
  const rows = topics.filter((t) => measure(t) > 0);
  if (rows.length === 0) return card(title, note("No message is waiting."));
  return card(title, h("ol", { class: "ranking" }, rows.map((t) => h("li", {},
    link("topic", { topic: t.topic }, t.topic),
    h("progress", { value: measure(t), max: measure(rows[0]), "aria-hidden": "true" }),
    h("span", {}, format(measure(t)))))));
}

/**
 * @param {Broker} broker
 * @param {Map<number | undefined, NodeHistory>} answers by node
 */
function nodeTable(broker, answers) {
  const peers = broker.peers ?? [{ node_id: broker.node_id, client_addr: "", role: "single node", connected: true, lag: 0, lagging: false }];
  const of = (/** @type {Peer} */ p) => answers.get(broker.peers && p.node_id);
  /** @param {Peer} p */
  const role = (p) => {
    if (!p.connected && p.node_id !== broker.node_id) return badge("bad", "unreachable");
    return [badge(p.role === "leader" ? "good" : "plain", p.role), p.lagging && badge("warn", "lags")];
  };
  /** @param {NodeHistory | undefined} n */
  const disk = (n) => n && n.total_bytes > 0 && [
    h("progress", { class: "wide", value: n.total_bytes - n.free_bytes, max: n.total_bytes, "aria-hidden": "true" }),
    `${bytes(n.free_bytes)} free`,
  ];
  return card("Nodes", table([
    { title: "Node", cell: (p) => [h("b", {}, String(p.node_id)), h("small", { class: "wide" }, p.client_addr)] },
    { title: "Role", cell: role },
    { title: "Lag", kind: "number", cell: (p) => (p.lag === null ? figure(0) : counted(p.lag, "op")) },
    { title: "Disk", kind: "number", cell: (p) => disk(of(p)) || figure(0) },
    { title: "Sync", kind: "number", cell: (p) => figure((of(p)?.sync_us ?? 0) / 1000, duration) },
  ], peers));
}
