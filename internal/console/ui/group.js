// One group: its members, what each partition waits for, and its settings.

import { get, segment } from "./api.js";
import { h, update } from "./dom.js";
import { counted, duration } from "./format.js";
import { settingsCard } from "./settings.js";
import { card, explanation, figure, note, table } from "./widgets.js";

// So many partitions are explained, those with the largest lag.
const explainedMax = 8;

/** @type {Page} */
export function groupPage({ root, topic, params, me }) {
  const group = params.get("group") ?? "";
  const path = `v1/groups/${segment(group)}`;
  const content = h("div", { class: "stack" });
  const settings = settingsCard(path, "group", me.may.includes("operate"));
  root.append(h("h2", { class: "subject" }, "Group ", h("b", {}, group)), content, settings.element);

  return async () => {
    /** @type {Group} */
    const g = await get(path);
    const behind = g.items.filter((p) => p.lag > 0).toSorted((a, b) => b.lag - a.lag).slice(0, explainedMax);
    const reasons = new Map(await Promise.all(behind.map(async ({ partition }) => {
      const { items } = await get("v1/explain", { topic, group, partition });
      return /** @type {[number, string]} */ ([partition, items[0].why]);
    })));
    /** @param {GroupPartition} p */
    const reason = (p) => {
      const why = reasons.get(p.partition);
      return why ? explanation(why) : p.lag === 0 && h("span", { class: "faint" }, "Nothing: all is settled.");
    };
    update(content, members(g), card("Partitions", table([
      { title: "Partition", cell: (p) => String(p.partition) },
      { title: "Lag", kind: "number", cell: (p) => figure(p.lag) },
      { title: "Settled up to", kind: "number wide", cell: (p) => p.floor },
      { title: "Waits for", kind: "prose", cell: reason },
    ], g.items)));
    settings.show(g.settings);
  };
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
