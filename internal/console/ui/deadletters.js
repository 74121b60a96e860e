// The dead letters of a topic, by their error. The list does not refresh by
// itself: no row moves under a pointer that is about to purge it.

import { pick, remember } from "./address.js";
import { get, segment } from "./api.js";
import { h, update } from "./dom.js";
import { counted, number, time } from "./format.js";
import { facts, inline, previewBytes, shownBytes, value } from "./payload.js";
import { change, matching, purge, ranges, redrive } from "./redrive.js";
import { only, Search } from "./search.js";
import { action, card, filterInput, groupName, link, note, table } from "./widgets.js";

const pageSize = 50;

/** @param {DeadLetter} d */
const idOf = (d) => `${d.partition}/${d.sequence}`;

/** @type {Page} */
export function deadLettersPage(view) {
  const place = h("div", { class: "letters" });
  const others = h("div");
  /** @type {DeadLetterList | undefined} */
  let letters;
  const reload = async () => {
    letters?.cancel();
    letters = new DeadLetterList(view, place, reload);
    await letters.load();
    update(others, await fromOtherTopics(view.topic));
  };
  const search = filterInput(view, "text", "Search in key, headers, value and error", () => action(reload)());
  view.root.append(h("div", { class: "filters" }, search, h("button", { onclick: action(reload) }, "Refresh")), place, others);
  return async () => {
    if (!letters || letters.failed) await reload();
    else await get("v1/leader"); // to notice a broker that is away
  };
}

/**
 * Lists the first messages of a named dead-letter topic, and where a redrive would move each. It returns nothing for other topics.
 * @param {string} topic
 */
async function fromOtherTopics(topic) {
  /** @type {Found<DeadLetter>} */
  const { items, done } = await get(`v1/queues/${segment(topic)}/letters`, { max: pageSize });
  if (!items.some((d) => d.source_topic)) return undefined;
  return card("Dead letters of other topics",
    table([
      { title: "Message", cell: (d) => link("message", { topic, partition: d.partition, sequence: d.sequence }, `${d.partition} · ${d.sequence}`) },
      { title: "Claims to be from", kind: "clip", cell: (d) => inline(d.source_topic ?? "") },
      { title: "A redrive moves it to", kind: "clip",
        cell: (d) => (d.redrive_to ? link("topic", { topic: d.redrive_to }, d.redrive_to) : "nowhere: it stays") },
      { title: "Error", kind: "prose wide", cell: (d) => d.text },
    ], items),
    note(done ? "" : `These are the first ${number(items.length)}. `, "To move them, run ", h("code", {}, "mortarmq dlq redrive TOPIC --named"), "."));
}

/** What one search has found, and what the user has chosen of it. */
class DeadLetterList {
  /** @type {Map<string, LetterError>} by error */
  errors = new Map();
  others = 0;
  /** @type {DeadLetter[]} */
  rows = [];
  /** @type {Set<DeadLetter>} */
  selected = new Set();
  /** @type {Map<string, DeadLetter>} those that are open, with more of their value */
  opened = new Map();
  failed = false;

  /**
   * @param {View} view
   * @param {HTMLElement} place
   * @param {() => Promise<void>} reload
   */
  constructor(view, place, reload) {
    this.view = view;
    this.place = place;
    this.reload = reload;
    this.mayOperate = view.me.may.includes("operate");
    this.error = view.params.get("error") ?? undefined; // "" is that of dead letters without a text
    const filter = { topic: view.topic, ...pick(view, ["text"]) };
    this.filter = /** @type {Params} */ ({ ...filter, error: this.error });
    /** @type {Search<LetterError>} */
    this.counting = new Search("v1/dlq/errors", filter);
    /** @type {Search<DeadLetter>} */
    this.listing = new Search("v1/dlq/search", { ...this.filter, max: pageSize, cut: previewBytes });
  }

  cancel() {
    this.counting.cancelled = true;
    this.listing.cancelled = true;
  }

  async load() {
    try {
      await Promise.all([this.count(), this.list()]);
    } catch (error) {
      this.failed = true;
      throw error;
    }
  }

  async count() {
    await this.counting.run((page) => {
      for (const e of page.items) {
        const { count, last } = this.errors.get(e.error) ?? { count: 0, last: "" };
        this.errors.set(e.error, { error: e.error, count: count + e.count, last: last > e.last ? last : e.last });
      }
      this.others += page.others ?? 0;
      this.draw();
      return this.place.isConnected;
    });
    this.draw();
  }

  async list() {
    const wanted = this.rows.length + pageSize;
    await this.listing.run((page) => {
      this.rows.push(...page.items);
      this.draw();
      return this.rows.length < wanted && this.place.isConnected;
    });
    this.draw();
  }

  /** How many match the text, whatever their error is. */
  get total() {
    return [...this.errors.values()].reduce((sum, e) => sum + e.count, this.others);
  }

  draw() {
    if (this.listing.cancelled || !this.listing.next || !this.counting.next) return;
    if (this.counting.done && this.total === 0) {
      update(this.place, h("div", { class: "all" },
        card("", note(this.filter.text ? "No dead letter matches." : "This topic has no dead letters of its own."))));
      return;
    }
    update(this.place, this.errorList(), card("", this.toolbar(), this.table(),
      !this.listing.done && h("div", { class: "foot" }, h("span", {}, `${number(this.rows.length)} shown.`),
        h("button", { onclick: action(() => this.list()) }, "Show more"))));
  }

  errorList() {
    /** @type {(error: string | undefined, title: Child, count: number) => Child} */
    const choice = (error, title, count) => {
      const onclick = action(() => {
        remember(this.view, { error });
        return this.reload();
      });
      return h("button", { "aria-pressed": String(error === this.error), onclick }, h("span", {}, title), h("b", {}, number(count)));
    };
    const sorted = [...this.errors.values()].toSorted((a, b) => b.count - a.count);
    return card("By error",
      h("div", { class: "errors" }, choice(undefined, "All errors", this.total),
        sorted.map((e) => choice(e.error, [e.error || "(no text)", h("small", {}, `last at ${time(e.last)}`)], e.count))),
      this.others > 0 && note(`${number(this.others)} more have other errors.`),
      !this.counting.done && h("div", { class: "foot" }, this.counting.progress("dead letter", action(() => this.count()))));
  }

  toolbar() {
    const matches = this.error === undefined ? this.total : (this.errors.get(this.error)?.count ?? 0);
    const some = this.selected.size;
    const which = some > 0 ? `${number(some)} selected` : `all ${number(matches)}`;
    const chosen = async () => (some > 0 ? ranges([...this.selected]) : this.everything());
    return h("div", { class: "head" },
      h("h2", {}, (this.counting.done ? "" : "At least ") + counted(matches, "dead letter")),
      this.mayOperate && matches > 0 && h("div", { class: "buttons" },
        h("button", { onclick: this.act(redrive, chosen) }, `Redrive ${which}`),
        h("button", { class: "risky", onclick: this.act(purge, chosen) }, `Purge ${which}`)));
  }

  /** Returns all that match and were counted: none that has come since. */
  async everything() {
    const ends = this.counting.next ?? [];
    if (this.filter.text !== undefined || this.error !== undefined) return ranges(await matching(this.filter, ends));
    const list = ends.map((end, partition) => ({ partition, first: 1n, last: BigInt(end) - 1n }));
    return { count: this.total, list: list.filter((r) => r.last > 0n) };
  }

  /**
   * @param {import("./redrive.js").Change} what
   * @param {() => Promise<import("./redrive.js").Chosen>} choose
   */
  act(what, choose) {
    return action(async () => {
      if (await change(what, this.view.topic, await choose())) await this.reload();
    });
  }

  table() {
    /** @type {(label: string, letters: DeadLetter[]) => Child} */
    const checkbox = (label, letters) => {
      const checked = letters.length > 0 && letters.every((d) => this.selected.has(d));
      const onchange = () => {
        for (const d of letters) this.selected[checked ? "delete" : "add"](d);
        this.draw();
      };
      return h("input", { type: "checkbox", "aria-label": label, checked, onchange });
    };
    /** @type {Column<DeadLetter>[]} */
    const columns = [
      { title: "Message and error", kind: "grow",
        cell: (d) => h("button", { class: "letter", "aria-expanded": String(this.opened.has(idOf(d))), onclick: action(() => this.toggle(d)) },
        d.bytes > 0 ? inline(d.value, d.value_encoding, String(this.filter.text ?? "")) : inline("(empty)"),
          h("small", { class: "alarm" }, d.text || (d.reason === "rejected" ? "rejected" : "no attempt was acknowledged"))) },
      { title: "Group", kind: "clip wide", cell: (d) => groupName(d.group) },
      { title: "Failed", kind: "wide faint", cell: (d) => d.time && time(d.time) },
    ];
    if (this.mayOperate) {
      columns.unshift({ title: checkbox("Select all that are shown", this.rows), kind: "check", cell: (d) => checkbox(`Select dead letter ${idOf(d)}`, [d]) });
      columns.push({ title: "", kind: "number", cell: (d) => h("button", { class: "small", onclick: this.act(redrive, async () => ranges([d])) }, "Redrive") });
    }
    return table(columns, this.rows, (d) => this.detail(this.opened.get(idOf(d))));
  }

  /** @param {DeadLetter} d */
  async toggle(d) {
    if (!this.opened.delete(idOf(d))) {
      /** @type {Found<DeadLetter>} */
      const { items } = await get("v1/dlq/search", { topic: this.view.topic, ...only(d.partition, d.sequence), cut: shownBytes });
      if (!items[0] || idOf(items[0]) !== idOf(d)) throw new Error("this dead letter was redriven or purged meanwhile");
      this.opened.set(idOf(d), items[0]);
    }
    this.draw();
  }

  /** @param {DeadLetter | undefined} d */
  detail(d) {
    if (!d) return undefined;
    const origin = { topic: this.view.topic, partition: d.source_partition, sequence: d.source_sequence };
    return h("div", { class: "detail" },
      h("div", {}, facts(d, [
        ["Error", d.text || "(no text)"],
        ["Group", groupName(d.group)],
        ["Given up", `${d.time ? time(d.time) : ""}, ${d.reason === "rejected" ? "rejected at attempt" : "after attempt"} ${d.attempts}`],
        ["Was", link("message", origin, `message ${d.source_sequence} of partition ${d.source_partition}`)],
      ]), this.mayOperate && h("button", { class: "small risky", onclick: this.act(purge, async () => ranges([d])) }, "Purge")),
      h("div", {}, value(d)));
  }
}
