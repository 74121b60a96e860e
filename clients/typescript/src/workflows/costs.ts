// What a run does about the limits of queues: it reports its cost, and passes its key on.
import { ConflictError, MortarMQError, needsCosts } from "../common/errors.js";
import { costMax, decodeKey } from "../common/payload.js";
import type { Session } from "./session.js";
import type { NewChild } from "./store.js";
import type { ChildOptions } from "./types.js";

/** A failure only warns, because the step would lose a result that is already paid for. */
export async function sendCost(session: Session, total: number): Promise<void> {
  const { store, delivery, strictness } = session;
  if (!store || session.isDry || session.isSuspended) return;
  if (!delivery.keeps_place) throw new ConflictError("UNSUPPORTED_VERSION", needsCosts);
  try {
    const cost = Math.min(total, costMax);
    await session.track(store.change(delivery.receipt, { action: "cost", cost }));
  } catch (error) {
    if (!(error instanceof MortarMQError)) throw error;
    const cure = "the run keeps its last charge";
    strictness.warn({ place: "the report of a cost", problem: error.message, cure });
  }
}

/** `ofTask` is the `inheritKey` of the child's task. */
export function withInheritedKey(
  options: ChildOptions,
  ofTask: boolean | undefined,
  { delivery: parent, options: { rules } }: Session,
): ChildOptions {
  if (rules.has("inheritKey")) {
    if ((options.inheritKey ?? ofTask) === false) return options;
    options = { ...options, inheritKey: true };
  }
  const inherits = parent.inherit_key || (options.inheritKey ?? ofTask);
  const lacksKey = parent.key && (options.key ?? "").length === 0;
  return inherits && lacksKey ? { ...options, key: decodeKey(parent) } : options;
}

/** Tells a strict task, once, that its children without a key share one key's limits. */
export async function warnOfLostKey(session: Session, { queue, item }: NewChild): Promise<void> {
  const { store, strictness } = session;
  const place = `a child in ${queue}`;
  if ((JSON.parse(item) as { key?: string }).key || !strictness.isFirstLook(place)) return;
  if (await store?.isKeyed?.(queue)) {
    const problem = "it has no key though its parent has one, and that queue counts by key";
    strictness.warn({ place, problem, cure: "give it a key, or set inheritKey: true" });
  }
}
