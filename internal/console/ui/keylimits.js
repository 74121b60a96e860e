// The keys of a queue that are paused, or have limits of their own.

import { ApiError, get, post, queuePath } from "./api.js";
import { h, update } from "./dom.js";
import { number } from "./format.js";
import { inline } from "./payload.js";
import { action, ask, badge, card, form, toast } from "./widgets.js";

const keysShown = 10;

/**
 * @param {string} topic
 * @param {string} group
 * @param {boolean} mayChange
 */
export function keyLimitsCard(topic, group, mayChange) {
  const list = h("div");
  const input = h("input", { name: "paused_key", placeholder: "key", "aria-label": "Key to pause", autocomplete: "off", required: true });

  /** @type {(key: string, pause: boolean) => Promise<void>} */
  const change = async (key, pause) => {
    // It asks, because the rows move: a double click would reach another key.
    const verb = pause ? "Pause" : "Resume";
    const consequence = pause ? "None of its jobs starts. Its running jobs finish." : "Its jobs start again.";
    if (!await ask(`${verb} the key “${key}”?`, consequence, verb, "primary")) return;
    await post(`${queuePath(topic)}/limit/${pause ? "pause" : "resume"}`, { group: group || undefined, key });
    toast(pause ? "Paused." : "Resumed.");
    await refresh();
  };

  const pauseEntered = async () => {
    await change(input.value, true);
    input.value = "";
  };

  /** @param {Limit} l */
  const row = (l) => h("li", {},
    h("span", {}, inline(l.key, l.key_encoding), " ", l.paused && badge("info", "paused"), l.own && h("small", { class: "line" }, summary(l))),
    // A key that is no text cannot be a parameter here.
    mayChange && !l.key_encoding &&
      h("button", { onclick: action(() => change(l.key, !l.paused)) }, l.paused ? "Resume key" : "Pause key"));

  const element = card("Per-key limits", list, mayChange && form("pause-key", pauseEntered, input, h("button", {}, "Pause this key")));

  const refresh = async () => {
    /** @type {{items: Limit[]}} */
    const { items } = await get(`${queuePath(topic)}/limits`, { group: group || undefined }).catch((error) => {
      if (error instanceof ApiError && error.status !== 0) return { items: [] }; // such as in an older format version
      throw error;
    });
    const sorted = items.toSorted((a, b) => Number(b.paused) - Number(a.paused) || a.key.localeCompare(b.key));
    element.hidden = items.length === 0 && !mayChange;
    update(list, h("ul", { class: "key-limits" }, sorted.slice(0, keysShown).map(row)),
      items.length > keysShown && h("small", { class: "line" }, "There are more: ", h("code", {}, "mortarmq limits list"), " shows all."));
  };
  return { element, refresh };
}

/** @param {Limit} l */
function summary(l) {
  const parts = [
    l.balance !== undefined && `${l.max_rate}, balance ${number(l.balance)} of ${number(l.max_burst)}`,
    l.max_running > 0 && `${number(l.max_running)} at once`,
  ];
  return parts.filter(Boolean).join(", ") || "unlimited";
}
