// Marks what a handler publishes without a key, so that an erasure of its job's key finds it.
import { AsyncLocalStorage } from "node:async_hooks";
import { createHash } from "node:crypto";
import { shared } from "./shared.js";

export const handlerKeyHeader = "mortarmq-handler-key";

interface Keyed {
  readonly key: string | Buffer;
  readonly headers: Record<string, string>;
}

/** Has the job until its handler ends, because a listener that outlives it may work for others. */
const running = shared("keyedJobs", new AsyncLocalStorage<{ job?: Keyed | undefined }>());

/** Returns the digest by which the broker's erasures know a key. */
const digestKey = (key: string | Uint8Array): string =>
  createHash("sha256").update("mortarmq key\0").update(key).digest("hex").slice(0, 16);

/** Calls the handler of `job`, which is undefined for a batch. */
export function withHandlerKey<T>(job: Keyed | undefined, handler: () => Promise<T>): Promise<T> {
  if (!job?.key.length && !job?.headers[handlerKeyHeader] && !running.getStore()) return handler();
  const store: { job?: Keyed | undefined } = { job };
  return running.run(store, handler).finally(() => delete store.job);
}

/** Returns the digest of the key of the caller's job, or else that job's own handler key. */
export function currentHandlerKey(): string | undefined {
  const job = running.getStore()?.job;
  return job?.key.length ? digestKey(job.key) : job?.headers[handlerKeyHeader];
}
