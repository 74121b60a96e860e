// One group: its members, what each partition waits for, and its settings.

import { get, post, segment } from "./api.js";
import { h, update } from "./dom.js";
import { counted, duration, number } from "./format.js";
import { settingsCard } from "./settings.js";
import { action, ask, card, explanation, figure, note, table, toast } from "./widgets.js";

// So many partitions are explained, those with the largest lag.
const explainedMax = 8;

/** @type {Page} */
export function groupPage({ root, topic, params, me }) {
  const group = params.get("group") ?? "";
  // The default group of a queue has no name.
  const path = group ? `v1/groups/${segment(group)}` : `v1/queues/${segment(topic)}/group`;
  const which = group ? { group } : { queue: topic };
  const content = h("div", { class: "stack" });
  const settings = settingsCard(path, "group", me.may.includes("operate"));
  const subject = h("h2", { class: "subject" }, group ? ["Group ", h("b", {}, group)] : "Default group");
  const button = me.may.includes("operate") && h("button", { class: "danger", onclick: action(() => purge(path, group || topic)) }, "Purge…");
  root.append(h("div", { class: "title" }, subject, button), content, settings.element);

  return async () => {
    /** @type {Group} */
    const g = await get(path);
    const behind = g.items.filter((p) => p.lag > 0).toSorted((a, b) => b.lag - a.lag).slice(0, explainedMax);
    const reasons = new Map(await Promise.all(behind.map(async ({ partition }) => {
      const { items } = await get("v1/explain", { topic, ...which, partition });
      return /** @type {[number, string]} */ ([partition, items[0].why]);
    })));
    /** @param {GroupPartition} p */
    const reason = (p) => {
      const why = reasons.get(p.partition);
      return why ? explanation(why) : p.lag === 0 && h("span", { class: "faint" }, "Nothing: all is settled.");
    };
    update(content, g.kind === "partitioned" ? members(g) : jobs(g), card("Partitions", table([
      { title: "Partition", cell: (p) => String(p.partition) },
      { title: "Lag", kind: "number", cell: (p) => figure(p.lag) },
      { title: "Settled up to", kind: "number wide", cell: (p) => p.floor },
      { title: "Waits for", kind: "prose", cell: reason },
    ], g.items)));
    settings.show(g.settings);
  };
}

/**
 * Asks, and then drops all that a group has not settled.
 * @param {string} path of the group
 * @param {string} name
 */
async function purge(path, name) {
  /** @type {Group} */
  const { lag } = await get(path);
  const consequence = `It has ${counted(lag, "unsettled message")} now. ` +
    `They are dropped, also those in flight and delayed, and those that arrive until you confirm.`;
  if (!await ask(`Purge ${name}?`, consequence, "Purge", "danger")) return;
  const { purged } = await post(`${path}/purge`, {});
  toast(`Purged: ${counted(purged, "message")}.`);
}

/** @param {Group} g a shared group */
function jobs(g) {
  return card("Jobs", table([
    { title: "Ready", kind: "number", cell: () => number(g.ready) },
    { title: "In flight", kind: "number", cell: () => number(g.in_flight) },
    { title: "Delayed", kind: "number", cell: () => number(g.delayed) },
    { title: "Blocked", kind: "number", cell: () => number(g.blocked) },
    { title: "Waiting receives", kind: "number wide", cell: () => number(g.receives) },
  ], [g]), note(g.order ? "Each job goes to any free worker. Jobs of one key run one after the other." : "Each job goes to any free worker."));
}

/** @param {Group} g */
function members(g) {
  const ids = [...new Set(g.items.map((p) => p.member))].filter((id) => id !== "0");
  const rows = ids.map((id) => ({ id, owned: g.items.filter((p) => p.member === id) }));
  if (g.members === 0) return card("Members", note("The group has no members."));
  return card("Members", table([
    { title: "Member", cell: (m) => h("code", {}, m.id) },
    { title: "Partitions", kind: "prose", cell: (m) => m.owned.map((p) => p.partition).join(", ") },
    { title: "Lag", kind: "number", cell: (m) => figure(m.owned.reduce((sum, p) => sum + p.lag, 0)) },
    { title: "Oldest delivery", kind: "number wide", cell: (m) => figure(Math.max(...m.owned.map((p) => p.oldest_delivery_ms)), duration) },
  ], rows), g.members > rows.length && note(`Without a partition: ${counted(g.members - rows.length, "member")}.`));
}
