// Redrives and purges. Both name their dead letters by sequence, so they take
// those that the question has counted, and none that has come since.

import { ApiError, get, post, segment } from "./api.js";
import { counted, number } from "./format.js";
import { ask, describe, toast } from "./widgets.js";

/** @typedef {{partition: number, first: bigint, last: bigint}} Run */
/** @typedef {{count: number, list: Run[]}} Chosen */
/** @typedef {{partition: number, sequence: string}} Place */

// So many dead letters that match a filter are changed at once.
const matchingMax = 10_000;

/**
 * Joins neighbours, so that they take one request.
 * @param {Place[]} letters
 * @returns {Chosen}
 */
export function ranges(letters) {
  /** @type {Run[]} */
  const list = [];
  const sorted = letters.toSorted((a, b) => a.partition - b.partition || Number(BigInt(a.sequence) - BigInt(b.sequence)));
  for (const { partition, sequence } of sorted) {
    const run = list.at(-1);
    const n = BigInt(sequence);
    if (run?.partition === partition && run.last + 1n === n) run.last = n;
    else list.push({ partition, first: n, last: n });
  }
  return { count: letters.length, list };
}

/**
 * Returns the dead letters that match a filter.
 * @param {Params} filter
 * @param {string[]} ends by partition, the first sequence that is left out
 */
export async function matching(filter, ends) {
  /** @type {Place[]} */
  const letters = [];
  const before = (/** @type {string} */ sequence, /** @type {number} */ partition) => BigInt(sequence) < BigInt(ends[partition]);
  for (let from; letters.length < matchingMax;) {
    /** @type {Found<DeadLetter>} */
    const page = await get("v1/dlq/search", { ...filter, from, max: 1000, cut: 0 });
    letters.push(...page.items.filter((d) => before(d.sequence, d.partition)));
    if (page.done || !page.next.some(before)) break;
    from = page.next.join();
  }
  return letters.slice(0, matchingMax);
}

/** @typedef {{path: string, params: Params, verb: string, past: string, kind: string, consequence: string}} Change */

/** @type {Change} */
export const redrive = {
  path: "redrive", params: { only_failed_group: "true" }, verb: "Redrive", past: "Redriven", kind: "primary",
  consequence: "Each goes back to the group that gave it up, with fresh attempts. Other groups do not get it again.",
};

/** @type {Change} */
const redriveToAll = {
  ...redrive, params: {},
  consequence: "This broker's format version cannot redrive to one group. Every group of the topic will get each message again.",
};

/** @type {Change} */
export const purge = {
  path: "purge", params: {}, verb: "Purge", past: "Purged", kind: "danger",
  consequence: "A purged dead letter cannot be redriven. This cannot be undone.",
};

/**
 * Asks, and then redrives or purges. Resolves to whether the user has agreed.
 * @param {Change} what
 * @param {string} topic
 * @param {Chosen} chosen
 * @returns {Promise<boolean>}
 */
export async function change(what, topic, { count, list }) {
  const { verb, past } = what;
  if (!await ask(`${verb} ${counted(count, "dead letter")} of ${topic}?`, what.consequence, `${verb} ${number(count)}`, what.kind)) return false;

  let done = 0;
  try {
    for (const { partition, first, last } of list) {
      const answer = await post(`v1/dlq/${segment(topic)}/${what.path}/selected`, { partition, first: String(first), last: String(last), ...what.params });
      done += answer.redriven ?? answer.purged;
      toast(`${past}: ${number(done)} of ${number(count)}…`, "info");
    }
  } catch (error) {
    if (what === redrive && error instanceof ApiError && error.code === "UNSUPPORTED_VERSION") return change(redriveToAll, topic, { count, list });
    toast(`${describe(error)}${done > 0 ? ` ${past} before that: ${number(done)}.` : ""}`, "bad");
    return true;
  }
  toast(`${past}: ${counted(done, "dead letter")}.${done < count ? " The others were gone already." : ""}`);
  return true;
}
