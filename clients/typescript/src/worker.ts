import { hostname } from "node:os";
import { performance } from "node:perf_hooks";
import { clearInterval, setImmediate, setInterval, setTimeout } from "node:timers";
import { inspect } from "node:util";
import { millis, type Duration } from "./duration.js";
import { fromWire, invalid, MortarMQError } from "./errors.js";
import { Job, Reject, RetryLater, type Delivery } from "./job.js";
import type { Command, Notice, Outcome } from "./leases.js";
import { describe, isError, Log, type Logger } from "./log.js";
import type { ClientOptions } from "./nodes.js";
import { checkOptions } from "./options.js";
import { encode, type Encoded } from "./payload.js";
import { closeOnSignals } from "./signals.js";
import { Thread } from "./thread.js";

/** What it returns is the job's result. If it throws, the job is retried. */
export type Handler<T = unknown, R = unknown> = (job: Job<T>) => R | Promise<R>;

export interface WorkerOptions {
  /** Jobs that run at once. Default 1. */
  concurrency?: number;
  /** How long a job stays with a worker that has died. Default: the queue's `delivery_lease_ms`. */
  lease?: Duration;
  /** How long running jobs may take to finish when the worker closes. Default 30 s. */
  grace?: Duration;
  /** A shared group other than the queue's default one. */
  group?: string;
  /** As operators see it. Default: host and process id. */
  name?: string;
  /** Whether SIGTERM and SIGINT close the worker. Default true. */
  signals?: boolean;
  /** Gets failed jobs, outages and a blocked event loop. Default: `console`. */
  logger?: Logger | Pick<Logger, "warn">;
}

interface Task {
  delivery: Delivery;
  controller: AbortController;
  /** As the controller's signal says, which is slow to read. */
  aborted?: boolean;
}

const resultBytesMax = 65_536;
// A handler gets this long to react to its signal, when the grace has ended.
const abortMillis = 1000;
const blockedMillis = 1000;

/** Runs a handler for the jobs of a queue. Its requests are made by Leases. */
export class Worker {
  /** Resolves when the worker has closed. Rejects if the broker refuses it for good, as for a wrong token. */
  readonly closed: Promise<void>;
  readonly #handler: Handler;
  readonly #log: Log;
  readonly #graceMillis: number;
  readonly #send: (command: Command) => void;
  /** By receipt: the jobs that have no outcome yet. */
  readonly #tasks = new Map<string, Task>();
  readonly #unstarted: Task[] = [];
  #outcomes: Outcome[] = [];
  #state: "working" | "stopping" | "stopped" | "ending" = "working";
  #error: Error | undefined;
  /** Checks the event loop while handlers run. */
  #watch: NodeJS.Timeout | undefined;
  #warnOfBlockAt = 0;

  constructor(client: ClientOptions, queue: string, path: string, handler: Handler, options: WorkerOptions) {
    const { concurrency = 1, lease, grace = "30s", group, name = `${hostname()}-${process.pid}`, signals = true, logger = console } = options;
    if (typeof handler !== "function") throw invalid("the handler must be a function");
    if (!Number.isInteger(concurrency) || concurrency < 1) throw invalid(`concurrency must be a whole number from 1, not ${inspect(concurrency)}`);
    const leaseMillis = lease === undefined ? undefined : millis("lease", lease, "500ms", "12h");
    this.#handler = handler;
    this.#log = new Log(logger, queue);
    checkOptions("work", options, { concurrency: 1, lease: 1, grace: 1, group: 1, name: 1, signals: 1, logger: 1 }, (message) => this.#log.warn(message));
    this.#graceMillis = millis("grace", grace);

    let end: (error?: Error) => void;
    const ended = new Promise<void>((resolve, reject) => (end = (error) => (error ? reject(error) : resolve())));
    const thread = Thread.get();
    const port = thread.open({ client, path, group, worker: name, concurrency, leaseMillis }, (error) => {
      for (const task of this.#tasks.values()) this.#abort(task, "LEASE_LOST", `the workers' thread has failed: ${error.message}`);
      end(error);
    });
    port.on("message", (notice: Notice) => (notice.kind === "ended" ? end(this.#error) : this.#onNotice(notice)));
    this.#send = port.postMessage.bind(port);
    const ignoreSignals = signals ? closeOnSignals(this) : undefined;
    this.closed = ended.finally(async () => {
      await thread.close(port);
      ignoreSignals?.();
    });
  }

  /** Takes no more jobs, and lets running ones finish. After the grace it aborts their signals and gives them back. */
  close(options: { grace?: Duration } = {}): Promise<void> {
    checkOptions("close", options, { grace: 1 });
    const graceMillis = millis("grace", options.grace ?? this.#graceMillis);
    if (this.#state === "working") {
      this.#state = "stopping";
      this.#send({ kind: "stop" });
      if (this.#tasks.size > 0 && graceMillis > 0) this.#log.warn(`closing: ${this.#tasks.size} jobs get up to ${graceMillis / 1000} s to finish`);
    }
    setTimeout(() => {
      for (const task of this.#tasks.values()) this.#abort(task, "SHUTDOWN", "the worker is closing");
      setTimeout(() => {
        if (this.#tasks.size > 0) this.#log.warn(`${this.#tasks.size} jobs ignore their signal, and are given back while they run`);
        for (const receipt of this.#tasks.keys()) this.#finish({ receipt, nack: { release: true } });
      }, abortMillis).unref();
    }, graceMillis).unref();
    return this.closed;
  }

  #onNotice(notice: Notice): void {
    if (notice.kind === "jobs") {
      const idle = this.#unstarted.length === 0;
      for (const delivery of notice.deliveries) {
        const task = { delivery, controller: new AbortController() };
        this.#tasks.set(delivery.receipt, task);
        this.#unstarted.push(task);
      }
      if (idle) this.#startTasks();
    } else if (notice.kind === "abort") {
      const task = this.#tasks.get(notice.receipt);
      if (task && notice.code === "LEASE_LOST") this.#log.warn(`job ${task.delivery.job}: ${notice.message}`);
      if (task) this.#abort(task, notice.code, notice.message);
    } else if (notice.kind === "warning") {
      this.#log.warn(notice.message);
    } else if (notice.kind === "error") {
      this.#log.error(notice.message, fromWire(notice.error, notice.error.status));
    } else if (notice.kind === "stopped") {
      this.#error = notice.error && fromWire(notice.error, notice.error.status);
      if (this.#state === "working") void this.close();
      this.#state = "stopped";
      this.#flush();
    }
  }

  #startTasks(): void {
    // Between handlers that block, outcomes must leave and signals arrive.
    for (const began = performance.now(); this.#unstarted.length > 0; ) {
      if (performance.now() - began > 20) {
        setTimeout(() => setImmediate(() => {
          this.#flush();
          this.#startTasks();
        }));
        return;
      }
      void this.#run(this.#unstarted.shift()!);
    }
  }

  async #run(task: Task): Promise<void> {
    const { receipt, job: id } = task.delivery;
    if (this.#state !== "working" || task.aborted) return this.#finish({ receipt, nack: { release: true } });
    this.#watch ??= this.#watchEventLoop();
    let outcome: Outcome;
    try {
      const handler = this.#handler;
      outcome = { receipt, result: this.#encodeResult(id, await handler(new Job(task.delivery, task.controller))) };
    } catch (error) {
      outcome = { receipt, nack: this.#onFailure(task, error) };
    }
    this.#finish(outcome);
  }

  /** Logs what a handler has thrown, and returns what the broker is told. */
  #onFailure({ delivery, controller, aborted }: Task, error: unknown): Outcome["nack"] {
    const { job, attempt, max_attempts: maxAttempts } = delivery;
    const text = describe(error);
    if (aborted) {
      const isTheAbort = error === controller.signal.reason || (isError(error) && error.name === "AbortError");
      if (!isTheAbort) this.#log.warn(`job ${job} has failed after its signal aborted: ${text}`);
      return { release: true };
    }
    const failed = `job ${job} has failed in attempt ${attempt}`;
    // `attempt` also counts deliveries that were given back, so this can be true early, but never late.
    const isLast = error instanceof Reject || (maxAttempts > 0 && attempt >= maxAttempts);
    if (isLast) this.#log.error(failed, error);
    if (error instanceof RetryLater) return { text, delay: `${error.delayMillis}ms` };
    if (!isLast) this.#log.warn(`${failed}: ${text}`);
    return { text, reject: error instanceof Reject || undefined };
  }

  /** The job has succeeded, so a result that cannot be stored must not repeat it. */
  #encodeResult(id: string, value: unknown): Encoded | undefined {
    if (value === undefined || value === null) return undefined;
    try {
      const result = encode(value);
      const size = Buffer.byteLength(result.value, result.value_encoding);
      if (size > resultBytesMax) throw invalid(`it has ${size} bytes, and at most ${resultBytesMax} are kept`);
      return result;
    } catch (error) {
      this.#log.error(`the result of job ${id} is dropped`, error);
      return undefined;
    }
  }

  #abort(task: Task, code: string, message: string): void {
    task.aborted = true;
    task.controller.abort(new MortarMQError(code, message));
  }

  #finish(outcome: Outcome): void {
    if (!this.#tasks.delete(outcome.receipt)) return; // it was given back
    if (this.#outcomes.push(outcome) === 1) setImmediate(() => this.#flush());
  }

  #flush(): void {
    if (this.#outcomes.length > 0) this.#send({ kind: "settle", outcomes: this.#outcomes });
    this.#outcomes = [];
    if (this.#state === "stopped" && this.#tasks.size === 0) {
      this.#state = "ending";
      this.#send({ kind: "end" });
    }
  }

  #watchEventLoop(): NodeJS.Timeout {
    const interval = 100;
    let last = performance.now();
    return setInterval(() => {
      const now = performance.now();
      const late = now - last - interval;
      if (late > blockedMillis && now > this.#warnOfBlockAt) {
        this.#warnOfBlockAt = now + 60_000;
        this.#log.warn(`the event loop was blocked for ${(late / 1000).toFixed(1)} s, which held up other jobs, cancels and signals: move heavy work to a thread`);
      }
      last = now;
      if (this.#tasks.size > 0) return;
      clearInterval(this.#watch);
      this.#watch = undefined;
    }, interval).unref();
  }
}
