// The settings of a topic or group.

import { get, post, queuePath, segment } from "./api.js";
import { h, update } from "./dom.js";
import { counted } from "./format.js";
import { deletedBy } from "./retention.js";
import { settingTable } from "./setting-table.js";
import { ask, badge, card, form, link, note, table, toast } from "./widgets.js";

/** @param {string} name of a setting */
const isSwitch = (name) => settingTable[name]?.isSwitch;

/** @type {Record<string, [number, string][]>} display units, by the suffix of a setting's name */
const units = {
  ms: [[86_400_000, "d"], [3_600_000, "h"], [60_000, "m"], [1000, "s"], [1, "ms"]],
  bytes: [[2 ** 30, "GiB"], [2 ** 20, "MiB"], [2 ** 10, "KiB"], [1, "B"]],
};

/** @param {string} name of a setting */
const unitsOf = (name) => units[name.split("_").at(-1) ?? ""];

/**
 * Formats a setting's value without rounding, in a form that the broker can parse back.
 * @param {Setting} setting
 */
function spell({ name, value, text }) {
  if (text) return text;
  if (name === "max_burst_per_key" && value === 0) return "default"; // "0" would suggest no limit
  if (isSwitch(name)) return String(value === 1);
  const unit = unitsOf(name)?.find(([size]) => value > 0 && value % size === 0);
  return unit ? `${value / unit[0]}${unit[1]}` : String(value);
}

/**
 * Reads a setting's value as spell writes it, and returns NaN for any other spelling. It rejects a
 * time or a size without a unit, because the broker would read 30 as 30 ms, where 30 days are meant.
 * @param {string} name
 * @param {string} text
 */
function amount(name, text) {
  if (isSwitch(name)) return { true: 1, false: 0 }[text] ?? Number(text);
  const known = unitsOf(name);
  if (!known || Number(text) === 0) return Number(text);
  if (Number.isFinite(Number(text.replace(/[_,]/g, "")))) {
    throw new Error(`give ${name} a unit, such as ${known.map(([, unit]) => text + unit).join(", ")}`);
  }
  const [, digits, suffix] = /^([\d.]+) *([a-z]+)$/i.exec(text) ?? [];
  return Number(digits) * (known.find(([, unit]) => unit === suffix)?.[0] ?? NaN);
}

/**
 * Returns an input's current value. For a checkbox it uses `checked`, because `value` is static.
 * @param {HTMLInputElement} input
 */
const entered = (input) => (input.type === "checkbox" ? String(input.checked) : input.value);

/**
 * @param {View} view
 * @param {string} path of the topic or group
 * @param {string} owner "topic" or "group"
 * @param {string[]} [limits] if given, only these settings are shown, in a compact "Limits" card
 */
export function settingsCard({ topic, me }, path, owner, limits) {
  const mayChange = me.may.includes("operate");
  const rows = h("div", { class: limits ? "settings limits" : "settings" });
  const warnings = h("div");
  let drawn = "";
  const edited = () => [...rows.querySelectorAll("input")].filter((input) => entered(input) !== input.defaultValue);

  // Only the compact card uses checkboxes. The full settings page needs text inputs, because
  // emptying an input is the only way to restore the default.
  /** @param {Setting} s */
  const control = (s) => h("input", { name: s.name, value: spell(s), autocomplete: "off",
    ...(limits && isSwitch(s.name) ? { type: "checkbox", role: "switch", checked: s.value === 1 } : { placeholder: "default" }) });

  /** @param {Setting[]} settings */
  const draw = (settings) => {
    drawn = JSON.stringify(settings);
    const shown = limits?.flatMap((name) => settings.filter((s) => s.name === name)) ?? settings;
    warnings.replaceChildren(...shown.flatMap((s) => (s.warning ? [h("p", { class: "why" }, `${s.warning}.`)] : [])));
    rows.replaceChildren(...shown.map((s) => h("label", { title: limits && settingTable[s.name]?.meaning },
      h("span", {}, h("code", {}, s.name), !limits && [
        s.source !== "default" && badge(s.source === owner ? "info" : "plain", `set on the ${s.source}`), h("small", {}, settingTable[s.name]?.meaning),
      ]),
      mayChange ? control(s) : h("code", {}, spell(s)))));
  };

  const save = async () => {
    const changes = edited().map((input) => ({ name: input.name, from: input.defaultValue, to: entered(input).trim() || "default" }));
    if (changes.length === 0) {
      toast("Nothing was changed.");
      return;
    }
    const edits = changes.map(({ name, from, to }) => ({ name, from: amount(name, from), to: amount(name, to), text: to }));
    const losses = await Promise.all(edits.map((edit) => deletedBy(topic, edit)));
    const list = changes.map((c, i) => [
      h("p", {}, h("code", {}, c.name), `: ${c.from} → `, h("b", {}, c.to)), losses[i] && h("p", { class: "alarm" }, losses[i]),
    ]);
    if (!await ask(`Change ${counted(changes.length, "setting")}?`, list, "Change", losses.some(Boolean) ? "danger" : "primary")) return;
    draw((await post(`${path}/settings`, Object.fromEntries(changes.map((c) => [c.name, c.to])))).items);
    toast("The settings have taken effect.");
  };

  return {
    element: card(limits ? "Limits" : "Settings", form("", save, rows, warnings, mayChange && h("div", { class: "foot" },
      h("span", {}, limits ? "0 is no limit. A rate: 10/s." : "Times and sizes need a unit: 30s, 7d, 64KiB. A rate: 10/s. An empty field returns to the declared value or the default."),
      h("button", { class: "primary" }, "Save")))),
    /** @param {Setting[]} settings */
    show(settings) {
      if (drawn !== JSON.stringify(settings) && edited().length === 0) draw(settings);
    },
  };
}

/** @type {Page} */
export function settingsPage(view) {
  const { root, topic, summary } = view;
  const path = `v1/topics/${segment(topic)}`;
  const settings = settingsCard(view, path, "topic");
  const more = h("div", { class: "stack narrower" });
  root.append(more, settings.element);
  return async () => {
    /** @type {Topic} */
    const t = await get(path);
    settings.show(t.settings ?? []);
    /** @type {Setting[]} */
    const inForce = summary?.kind === "queue" ? (await get(queuePath(topic))).settings : [];
    const own = inForce.filter((s) => s.source === "group").map((s) => s.name);
    update(more, declarations(await get(`${path}/declared`)), configuration(t),
      own.length > 0 && note(`The queue's group has its own ${own.join(", ")}. `, link("group", { topic }, "See its settings"), "."),
      summary?.items.some((g) => g.group) && note("A group can override these settings on its own page."));
  };
}

// A queue may have thousands of tasks and schedules.
const declaredShown = 100;

/** @param {DeclaredValue} v */
const rank = (v) => Number(v.overridden === true) * 2 + Number(v.kind === "setting");

/** @param {DeclaredValue} v */
const apps = (v) => v.apps.map((app) => app || "an unnamed app").join(", ");

/**
 * Renders who has set each value that an app declares, and which changes wait for a worker.
 * @param {Declared} declared
 */
function declarations({ items, delayed = [] }) {
  if (items.length + delayed.length === 0) return undefined;
  return card("Declared in code",
    delayed.slice(0, declaredShown).map((line) => note(`${line}.`)),
    table([
      { title: "Value", kind: "name", cell: (v) => `${v.subscriber ?? v.kind} ${v.name}` },
      { title: "Declared as", kind: "prose", cell: (v) => v.value ?? "" },
      { title: "Set by", kind: "prose", cell: (v) => (v.overridden ? `an operator, in place of ${apps(v)}` : apps(v)) },
    ], items.toSorted((a, b) => rank(b) - rank(a)).slice(0, declaredShown)),
    items.length > declaredShown && note(`The command topics describe lists all ${items.length} values.`));
}

/**
 * Renders a topic's dead-letter topic and attributes, or returns undefined if it has neither.
 * @param {Topic} t
 */
function configuration(t) {
  const attributes = Object.entries(t.attributes ?? {});
  if (!t.dead_letter_topic && attributes.length === 0) return undefined;
  return card("Configuration",
    t.dead_letter_topic && note("Dead letters go to the topic ", link("topic", { topic: t.dead_letter_topic }, t.dead_letter_topic),
      ", or to this topic's own dead letters while that does not exist."),
    attributes.length > 0 && table([
      { title: "Attribute", kind: "name", cell: ([name]) => name },
      { title: "Value", kind: "prose", cell: ([, value]) => value },
    ], attributes));
}
