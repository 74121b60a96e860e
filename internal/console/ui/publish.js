// Publishes a test message.

import { post, segment } from "./api.js";
import { h, update } from "./dom.js";
import { card, field, form, link } from "./widgets.js";

/**
 * @param {string} line NAME=VALUE
 * @returns {Header}
 */
function parseHeader(line) {
  const at = line.indexOf("=");
  if (at < 0) throw new Error(`write a header as NAME=VALUE, not as ${line}`);
  return { name: line.slice(0, at).trim(), value: line.slice(at + 1) };
}

/** @type {Page} */
export function publishPage({ root, topic }) {
  const key = h("input", { name: "key", placeholder: "optional; it chooses the partition", autocomplete: "off" });
  const headers = h("textarea", { name: "headers", rows: 2, placeholder: "optional; one NAME=VALUE on each line", spellcheck: "false" });
  const value = h("textarea", { name: "value", rows: 8, placeholder: '{"hello": "world"}', spellcheck: "false" });
  const result = h("span", { role: "status" }, "Every group of the topic gets this message.");

  const submit = async () => {
    const body = { key: key.value, value: value.value, headers: headers.value.split("\n").filter((line) => line.trim()).map(parseHeader) };
    const { partition, sequence } = await post(`v1/topics/${segment(topic)}/messages`, {}, body);
    update(result, "Stored as ", link("message", { topic, partition, sequence }, `message ${sequence} of partition ${partition}`), ".");
  };
  root.append(card("Publish a test message", form("stack", submit,
    field("Key", key), field("Headers", headers), field("Value", value),
    h("div", { class: "foot" }, result, h("button", { class: "primary" }, "Publish")))));
  return async () => {};
}
