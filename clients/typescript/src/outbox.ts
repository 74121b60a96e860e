import { invalid } from "./errors.js";
import type { JobRef } from "./task.js";

/** A client of `pg`, or anything else that runs a statement with the parameters $1, $2 and so on. */
export interface Outbox {
  query(sql: string, parameters: (string | null)[]): PromiseLike<unknown>;
}

// All parameters are text, so no driver encodes the JSON a second time.
const insert = "INSERT INTO mortarmq_outbox (queue, key, value, options, new_queue) VALUES ($1, $2, $3, $4::text::jsonb, $5::text::jsonb)";

export function checkOutbox(outbox: Outbox): void {
  if (typeof outbox?.query !== "function") throw invalid("outbox takes the client of pg that has the transaction, or an object with its method query");
}

/** Inserts an item of toItem. It never begins or ends a transaction. */
export async function insertJob(outbox: Outbox, queue: string, item: Record<string, unknown>, newQueue: object): Promise<void> {
  const { value, key: given, ...options } = item;
  let key = (given ?? null) as string | null;
  // A column of text cannot hold this character.
  if (key?.includes("\0")) {
    key = Buffer.from(key).toString("base64");
    options.key_encoding = "base64";
  }
  await outbox.query(insert, [queue, key, value as string, JSON.stringify(options), JSON.stringify(newQueue)]);
}

const refuse = (): Promise<never> => Promise.reject(invalid("a job in the outbox has no id yet: find it later by its `unique`"));

export const jobInOutbox: JobRef = { id: "", deduplicated: false, info: refuse, wait: refuse, cancel: refuse, retry: refuse };
