import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { Duration } from "../common/duration.js";
import { AuthError, ConflictError, UnavailableError } from "../common/errors.js";
import { Log } from "../common/log.js";
import { refuseUnknown } from "../common/options.js";
import type { Transport } from "../transport/transport.js";
import type { Executor } from "../worker/runner.js";
import { closeOnSignals } from "../worker/signals.js";
import { Worker, workerLimits, type WorkerOptions } from "../worker/worker.js";
import { Sync, type Declarations, type Declared } from "./declarations.js";
import { Review } from "./review.js";

/** The workers of an app's queues. Each starts once the broker has its queue's declarations. */
export class AppWorker {
  /**
   * Resolves when all have closed. Rejects if the broker refuses one for good, as for a wrong token
   * or setting.
   */
  readonly closed: Promise<void>;
  readonly #workers: Worker[] = [];
  readonly #closing = new AbortController();

  /** `queues` has the concurrency of each. */
  constructor(
    transport: Transport,
    app: Declarations,
    queues: Map<Declared, number>,
    executor: (log: Log) => Executor,
    options: WorkerOptions,
  ) {
    const { signals = true, logger = console } = options;
    for (const concurrency of queues.values()) workerLimits({ ...options, concurrency });
    setMaxListeners(0, this.#closing.signal);
    const ignoreSignals = signals ? closeOnSignals(this) : undefined;
    const review = new Review(transport, app, logger, this.#closing.signal);
    let ofOthers: Promise<void> | undefined;
    const all = [...queues].map(async ([declared, concurrency]) => {
      await this.#prepare(transport, declared, new Log(logger, declared.queue));
      // Only now is it certain that a broker answers.
      ofOthers ??= review.ofOthers([...queues.keys()]);
      await Promise.all([review.ofServed(declared), ofOthers]);
      if (this.#closing.signal.aborted) return;
      const own = { ...options, concurrency, signals: false };
      const worker = new Worker(transport, declared.queue, executor, own, app.version);
      this.#workers.push(worker);
      await worker.closed;
    });
    this.closed = Promise.all(all)
      .then(() => {})
      .finally(async () => {
        void this.close();
        await Promise.allSettled(all);
        ignoreSignals?.();
      });
  }

  /**
   * Takes no more jobs, and lets running ones finish. After the grace it aborts their signals and
   * gives them back.
   */
  close(options: { grace?: Duration } = {}): Promise<void> {
    refuseUnknown("close", options, { grace: 1 });
    this.#closing.abort();
    for (const worker of this.#workers) void worker.close(options);
    return this.closed;
  }

  async #prepare(transport: Transport, declared: Declared, log: Log): Promise<void> {
    const { signal } = this.#closing;
    const sync = new Sync(transport, declared, false, (line) => log.warn(line), signal);
    const parts: ("settings" | "schedules")[] = ["settings", "schedules"];
    let hasWarned = false;
    while (parts[0] && !signal.aborted) {
      try {
        await sync[parts[0]]();
        parts.shift();
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof UnavailableError) {
          if (!hasWarned) log.warn(`${error.message}; the worker keeps trying`);
          hasWarned = true;
          await sleep(100);
        } else if (
          error instanceof ConflictError ||
          (error instanceof AuthError && error.code === "NOT_PERMITTED")
        ) {
          log.warn(`the declared ${parts.shift()} are not applied: ${error.message}`);
        } else {
          throw error;
        }
      }
    }
  }
}
