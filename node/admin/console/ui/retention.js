// Says what a change of a setting will delete.

import { ApiError, get, segment } from "./api.js";
import { counted } from "./format.js";
import { settingTable } from "./setting-table.js";

/** @typedef {{name: string, from: number, to: number, text: string}} Edit `to` is NaN if only the broker can read `text` */

/** @typedef {(from: number, to: number) => boolean} Rule whether a change can delete data. A comparison with NaN counts as yes */

/** @type {Rule} */
const lowered = (from, to) => !(to >= from);

/** @type {Record<string, Rule>} by the names of op.Change */
const changes = {
  lowered,
  tightened: (from, to) => lowered(from || Infinity, to === 0 ? Infinity : to),
  raised: (from, to) => lowered(to, from),
  altered: (from, to) => from !== to,
};

/**
 * Returns a sentence about the data that an edit deletes, or "" if it deletes none.
 * @param {string} topic
 * @param {Edit} edit
 */
export async function deletedBy(topic, { name, from, to, text }) {
  const { losesIf = "", loss: consequence = "" } = settingTable[name] ?? {};
  if (!changes[losesIf]?.(from, to)) return "";
  const older = name === "retention_ms" && text !== "default" ? await countOlder(topic, text) : undefined;
  if (older === undefined) return consequence;
  return `${consequence} The topic has ${counted(older, "message")} of that age. Without retention_force, a message stays until every group has settled it.`;
}

/**
 * Counts the stored messages that are older than `age`. Resolves to undefined if the broker rejects
 * the age.
 * @param {string} topic
 * @param {string} age
 */
async function countOlder(topic, age) {
  try {
    /** @type {[Topic, Found<Message>]} */
    const [{ items }, newer] = await Promise.all([get(`v1/topics/${segment(topic)}`), get("v1/search", { topic, time: `-${age}`, max: 1, cut: 0 })]);
    return Math.max(items.reduce((sum, p) => sum + Number(p.messages), 0) - newer.scanned - newer.left, 0);
  } catch (error) {
    if (!(error instanceof ApiError) || error.passing) throw error;
    return undefined;
  }
}
