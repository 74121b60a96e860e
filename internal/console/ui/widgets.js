// Parts that several pages have.

import { address, remember } from "./address.js";
import { ApiError } from "./api.js";
import { fixed, h, update } from "./dom.js";
import { duration, number, sentence, time } from "./format.js";

/**
 * @param {Child} title
 * @param {Child[]} content
 */
export const card = (title, ...content) => h("section", { class: "card" }, title && h("h2", {}, title), content);

/** @param {Child[]} content */
export const note = (...content) => h("p", { class: "note" }, content);

/**
 * @param {string} tone good, warn, bad, info or plain
 * @param {string} text
 */
export const badge = (tone, text) => h("span", { class: `badge ${tone}` }, text);

/**
 * @param {string} page
 * @param {Params} params
 * @param {Child} text
 */
export const link = (page, params, text) => h("a", { href: address(page, params) }, text);

/**
 * Returns the name of a group. The default group of a queue has none.
 * @param {string} group
 */
export const groupName = (group) => group || h("i", {}, "default group");

/**
 * @param {string} topic
 * @param {{group: string, kind?: string}} g
 */
export const groupLink = (topic, { group, kind }) =>
  link(kind === "queue" || kind === "shared" ? "queue" : "group", { topic, group: group || undefined }, groupName(group));

/** @param {TopicOverview} t */
export const topicLink = (t) => link(t.kind === "queue" ? "queue" : "topic", { topic: t.topic }, t.topic);

/**
 * A narrow screen has only the end of the id, in which those of a queue differ.
 * @param {string} topic
 * @param {string} group
 * @param {string} job
 */
export const jobLink = (topic, group, job) =>
  link("job", { topic, group: group || undefined, job }, h("code", { class: "job" }, h("span", { class: "wide" }, job.slice(0, -8)), job.slice(-8)));

/** @type {Record<string, string>} */
const tones = {
  ready: "info", delayed: "info", suspended: "info", blocked: "warn", running: "good", retrying: "warn", done: "good", dead: "bad", held: "bad",
};

/**
 * Returns the word by which a list selects a job.
 * @param {Job} j
 */
export function stateOf(j) {
  if (j.held && j.state !== "running") return "held";
  return j.suspended ? "suspended" : j.state;
}

/** @param {string} state as the API has it, where "held" has other meanings too */
export const stateName = (state) => (state === "held" ? "diverged" : state.replace("_", " "));

/** @param {string} state of a job */
export const stateBadge = (state) => badge(tones[state] ?? "plain", stateName(state));

/**
 * Returns a time as its distance from now.
 * @param {string | undefined} when
 */
export function moment(when) {
  if (!when) return figure(0);
  const ms = Date.parse(when) - Date.now();
  const distance = ms > 0 ? `in ${duration(ms)}` : `${duration(-ms)} ago`;
  return h("time", { datetime: when, title: time(when) }, Math.abs(ms) < 1000 ? "now" : distance);
}

/**
 * Returns a number of a table, in which zeros recede.
 * @param {number} n
 * @param {(n: number) => Child} format
 */
export const figure = (n, format = number) => (n > 0 ? format(n) : h("span", { class: "zero" }, "–"));

/**
 * @template T
 * @param {Column<T>[]} columns
 * @param {T[]} rows
 * @param {(row: T) => Child} [below] a line below a row, over all columns
 */
export function table(columns, rows, below) {
  const head = columns.map((c) => h("th", { class: c.kind, scope: "col", "aria-sort": c.order }, c.title));
  const bodies = rows.map((row) => {
    const more = below?.(row);
    return h("tbody", {},
      h("tr", {}, columns.map((c) => h("td", { class: c.kind }, c.cell(row)))),
      more && h("tr", { class: "below" }, h("td", { colspan: columns.length }, more)));
  });
  return h("div", { class: "scroll" }, h("table", {}, h("thead", {}, h("tr", {}, head)), bodies));
}

/**
 * Whether the pointer or the keyboard's focus is in a row. No row may move then.
 * @param {Element} place
 */
export const isInUse = (place) =>
  Boolean((matchMedia("(hover: hover)").matches && place.querySelector("tbody:hover")) || place.querySelector("tbody :focus-visible"));

/**
 * Returns the numbers of a backlog. Only a queue with order=key has blocked jobs.
 * @param {Counts} counts
 * @param {string | undefined} deadAddress where the dead letters are
 * @param {boolean} [ofJobs] whether most are jobs
 */
export function tiles(counts, deadAddress, ofJobs) {
  /** @type {(kind: string, title: string, n: number, about: string, href?: string) => Child} */
  const tile = (kind, title, n, about, href) => h(href ? "a" : "div", { class: `tile ${kind}`, href },
    h("span", { class: "key" }, title), h("strong", {}, number(n)), h("small", {}, about));
  return h("div", { class: "tiles" },
    tile("ready", "Ready", counts.ready, `waiting for a ${ofJobs ? "worker" : "consumer"}`),
    counts.blocked > 0 && tile("blocked", "Blocked", counts.blocked, "behind their key"),
    tile("in_flight", ofJobs ? "Running" : "In flight", counts.in_flight, "delivered, not settled"),
    (ofJobs || counts.retrying > 0) && tile("retrying", "Retrying", counts.retrying, "failed, awaiting a retry"),
    tile("delayed", "Delayed", counts.delayed, "not due yet"),
    counts.suspended > 0 && tile("suspended", "Suspended", counts.suspended, "workflows that wait"),
    counts.held_jobs > 0 && tile("held", "Diverged", counts.held_jobs, "their code has changed"),
    tile("dead", "Dead", counts.dead, deadAddress && counts.dead ? "see why they failed →" : "dead-lettered", deadAddress));
}

/**
 * Returns a text of explain as a sentence. A member's id is set apart, or it
 * would run into the number behind it.
 * @param {string} text
 */
export const explanation = (text) => sentence(text).split(/(?<=member )(\d+)/i).map((part, i) => (i % 2 ? h("code", { class: "id" }, part) : part));

/**
 * Returns a labelled field.
 * @param {string} label
 * @param {HTMLElement} control
 * @param {string} [kind]
 */
export const field = (label, control, kind = "") => h("label", { class: `field ${kind}` }, h("span", {}, label), control);

/**
 * Returns an input for a parameter of the address. It calls changed when the
 * user pauses.
 * @param {View} view
 * @param {string} name
 * @param {string} placeholder
 * @param {() => void} changed
 */
export function filterInput(view, name, placeholder, changed) {
  let timer = 0;
  const input = h("input", { type: "search", name, placeholder, "aria-label": placeholder,
    value: view.params.get(name) ?? "", autocomplete: "off", spellcheck: "false" });
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      remember(view, { [name]: input.value || undefined });
      changed();
    }, 200);
  });
  return input;
}

/**
 * Returns a form that the page handles itself.
 * @param {string} kind
 * @param {() => Promise<unknown>} submit
 * @param {Child[]} content
 */
export function form(kind, submit, ...content) {
  const run = action(submit);
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    run();
  };
  return h("form", { class: kind, onsubmit }, content);
}

/**
 * Returns a handler that reports the error of work, and that ignores a second
 * click while work runs. So it does the second half of a double click, which
 * may find another row's button in this place.
 * @param {() => Promise<unknown>} work
 * @returns {(event?: unknown) => Promise<void>}
 */
export function action(work) {
  let running = false;
  return async (event) => {
    if (running || (event instanceof MouseEvent && event.detail > 1)) return;
    running = true;
    try {
      await work();
    } catch (error) {
      toast(describe(error), "bad");
    }
    running = false;
  };
}

/** @param {unknown} error */
export function describe(error) {
  if (error instanceof ApiError && error.code === "NOT_PERMITTED") return "Your user lacks permission for this.";
  return sentence(error instanceof Error ? error.message : String(error));
}

let toastTimer = 0;

/**
 * Reports how an action has ended. An error stays until it is dismissed.
 * @param {string} text
 * @param {string} tone
 */
export function toast(text, tone = "good") {
  const hide = () => update(fixed("#toast"));
  clearTimeout(toastTimer);
  update(fixed("#toast"), h("p", { class: tone }, text, h("button", { class: "quiet", "aria-label": "Dismiss", onclick: hide }, "×")));
  if (tone === "good") toastTimer = setTimeout(hide, 8000);
}

/**
 * Asks a question, and resolves to whether the user agrees. The refusal has the focus.
 * @param {string} question
 * @param {Child} consequence
 * @param {string} verb
 * @param {string} kind of the button: primary or danger
 * @returns {Promise<boolean>}
 */
export function ask(question, consequence, verb, kind) {
  const dialog = h("dialog", { "aria-labelledby": "question" });
  dialog.append(h("h2", { id: "question" }, question), h("div", { class: "consequence" }, consequence), h("div", { class: "buttons" },
    h("button", { autofocus: true, onclick: () => dialog.close() }, "Go back"),
    h("button", { class: kind, onclick: () => dialog.close("yes") }, verb)));
  fixed("main").append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
  });
}

/**
 * Shows something large over the page, where no refresh disturbs it.
 * @param {string} title
 * @param {Child} content
 */
export function show(title, content) {
  const dialog = h("dialog", { class: "large", "aria-labelledby": "shown" });
  dialog.append(h("h2", { id: "shown" }, title), h("div", { class: "consequence" }, content),
    h("div", { class: "buttons" }, h("button", { autofocus: true, onclick: () => dialog.close() }, "Close")));
  dialog.addEventListener("close", () => dialog.remove());
  fixed("main").append(dialog);
  dialog.showModal();
}
