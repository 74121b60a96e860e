// The broker's counts as the console shows them: each message is in one.

import { get } from "./api.js";

/**
 * Takes the retrying and suspended jobs out of the delayed ones, and moves what
 * waits in a dead-letter queue to the dead.
 * @template {Counts} C
 * @param {C} c
 * @returns {C}
 */
export const apart = (c) => ({
  ...c, ready: c.ready - c.ready_letters, blocked: c.blocked - c.blocked_letters,
  delayed: c.delayed - c.retrying - (c.suspended ?? 0), suspended: c.suspended ?? 0, held_jobs: c.held_jobs ?? 0,
  dead: c.dead + c.ready_letters + c.blocked_letters,
});

/**
 * @param {Params} params
 * @returns {Promise<Overview>}
 */
export async function getOverview(params) {
  /** @type {Overview} */
  const overview = await get("v1/overview", params);
  return { ...apart(overview), items: overview.items.map((t) => ({ ...apart(t), items: t.items.map(apart) })) };
}

/**
 * Returns the group of a queue that has its jobs.
 * @param {TopicOverview} t
 */
export const ownGroup = (t) => t.items.find((g) => g.kind === "queue");

/**
 * Whether a topic is a queue whose group and partition need no mention.
 * @param {TopicOverview | undefined} t
 */
export const isPlainQueue = (t) => t?.kind === "queue" && t.groups === 1 && t.partitions === 1;
