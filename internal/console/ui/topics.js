// The lists of topics. The broker searches and sorts them, so a page costs the
// same for ten topics and for ten thousand.

import { pick, remember } from "./address.js";
import { get } from "./api.js";
import { h, update } from "./dom.js";
import { counted, duration, number, rate } from "./format.js";
import { action, badge, card, figure, filterInput, groupLink, link, note, table, whyStill } from "./widgets.js";

const pageSize = 50;

/**
 * Returns the page for a topic's dead letters. A monitor sees only their number.
 * @param {Identity} me
 */
const deadPage = (me) => (me.may.includes("watch") && !me.may.includes("read") ? "topic" : "dead");

/** @typedef {Column<TopicOverview> & {sort: string}} SortColumn */

/** @type {(me: Identity) => SortColumn[]} */
const columns = (me) => [
  { sort: "name", title: "Topic", kind: "name",
    cell: (t) => [link("topic", { topic: t.topic }, t.topic), t.kind === "queue" && badge("info", "queue"), t.damaged && badge("bad", "damaged")] },
  { sort: "ready", title: "Ready", kind: "number", cell: (t) => figure(t.ready) },
  { sort: "blocked", title: "Blocked", kind: "number", cell: (t) => figure(t.blocked) },
  { sort: "in_flight", title: "In flight", kind: "number wide", cell: (t) => figure(t.in_flight) },
  { sort: "delayed", title: "Delayed", kind: "number wide", cell: (t) => figure(t.delayed) },
  { sort: "dead", title: "Dead", kind: "number",
    cell: (t) => (t.dead ? link(deadPage(me), { topic: t.topic }, h("span", { class: "alarm" }, number(t.dead))) : figure(0)) },
  { sort: "oldest", title: "Oldest", kind: "number", cell: (t) => figure(t.oldest_ms, duration) },
  { sort: "in", title: "In", kind: "number wide", cell: (t) => figure(t.in_per_second, rate) },
  { sort: "out", title: "Out", kind: "number wide", cell: (t) => figure(t.out_per_second, rate) },
  { sort: "groups", title: "Groups", kind: "number wide", cell: (t) => figure(t.groups) },
];

/** @param {TopicOverview} t */
function standstills(t) {
  return t.still > 0 && t.items.filter((g) => g.still).slice(0, 3).map((g) => whyStill(g, groupLink(t.topic, g.group)));
}

/** @type {Page} */
export function topicsPage(view) {
  const list = card("");
  let asked = 0;
  const refresh = async () => {
    const mine = ++asked;
    /** @type {Overview} */
    const overview = await get("v1/overview", { ...pick(view, ["search", "sort", "reverse", "skip"]), max: pageSize });
    if (mine !== asked) return; // the user has typed on
    const shown = columns(view.me).filter((c) => c.sort !== "blocked" || overview.blocked > 0);
    update(list, overview.items.length > 0 ? table(shown.map(sortable), overview.items, standstills) : note("No topic matches."), pager(overview));
  };

  /** @param {Params} changes */
  const show = (changes) => action(() => {
    remember(view, changes);
    return refresh();
  });

  /**
   * @param {SortColumn} c
   * @returns {Column<TopicOverview>}
   */
  const sortable = (c) => {
    const active = c.sort === (view.params.get("sort") ?? "name");
    const reversed = view.params.has("reverse");
    const onclick = show({ sort: c.sort, reverse: active && !reversed ? "true" : undefined, skip: undefined });
    const order = (c.sort === "name") === reversed ? "descending" : "ascending";
    return { ...c, title: h("button", { class: "sort", onclick }, c.title), order: active ? order : undefined };
  };

  /** @param {Overview} overview */
  const pager = ({ matched, items }) => {
    const skip = Number(view.params.get("skip"));
    if (matched <= pageSize && skip === 0) return h("div", { class: "foot" }, counted(matched, "topic"));
    return h("div", { class: "foot" },
      h("span", {}, `${number(skip + 1)}–${number(skip + items.length)} of ${counted(matched, "topic")}`),
      h("button", { disabled: skip === 0, onclick: show({ skip: Math.max(0, skip - pageSize) || undefined }) }, "Previous"),
      h("button", { disabled: skip + pageSize >= matched, onclick: show({ skip: skip + pageSize }) }, "Next"));
  };

  const search = filterInput(view, "search", "Search topics and groups", () => show({ skip: undefined })());
  view.root.append(h("div", { class: "title" }, h("h1", {}, "Topics"), search), list);
  return refresh;
}

/** @type {Page} */
export function deadTopicsPage({ root, me }) {
  const list = card("");
  root.append(h("div", { class: "title" }, h("h1", {}, "Dead letters")), list);
  return async () => {
    /** @type {Overview} */
    const overview = await get("v1/overview", { sort: "dead", max: 100 });
    const rows = overview.items.filter((t) => t.dead > 0);
    update(list, rows.length === 0 ? note("There are none. A message becomes a dead letter when a group rejects it, or has used up its attempts.") : [
      table([
        { title: "Topic", kind: "name", cell: (t) => link(deadPage(me), { topic: t.topic }, t.topic) },
        { title: "Dead letters", kind: "number", cell: (t) => number(t.dead) },
      ], rows),
      h("div", { class: "foot" }, `${counted(overview.dead, "dead letter")} in all`),
    ]);
  };
}
