// Publishes a test message.

import { post, segment } from "./api.js";
import { isPlainQueue } from "./counts.js";
import { h, update } from "./dom.js";
import { card, field, form, link } from "./widgets.js";

/**
 * @param {string} line NAME=VALUE
 * @returns {Header}
 */
export function parseHeader(line) {
  const at = line.indexOf("=");
  if (at < 0) throw new Error(`write a header as NAME=VALUE, not as ${line}`);
  return { name: line.slice(0, at).trim(), value: line.slice(at + 1) };
}

/** @type {Page} */
export function publishPage({ root, topic, summary }) {
  const key = h("input", { name: "key", placeholder: "optional", autocomplete: "off" });
  const headers = h("textarea", { name: "headers", rows: 2, placeholder: "optional; one NAME=VALUE on each line", spellcheck: "false" });
  const value = h("textarea", { name: "value", rows: 8, placeholder: '{"hello": "world"}', spellcheck: "false" });
  const result = h("span", { role: "status" }, isPlainQueue(summary) ? "A worker gets it as a job." : "Every group of the topic gets this message.");

  const submit = async () => {
    const body = { key: key.value, value: value.value, headers: headers.value.split("\n").filter((line) => line.trim()).map(parseHeader) };
    const { partition, sequence } = await post(`v1/topics/${segment(topic)}/messages`, {}, body);
    const where = summary?.partitions === 1 ? "" : ` of partition ${partition}`;
    update(result, "Stored as ", link("message", { topic, partition, sequence }, `message ${sequence}${where}`), ".");
  };
  root.append(card("Publish a test message", form("stack", submit,
    field("Key", key), field("Headers", headers), field("Value", value),
    h("div", { class: "foot" }, result, h("button", { class: "primary" }, "Publish")))));
  return async () => {};
}
