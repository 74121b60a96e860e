import { existsSync } from "node:fs";
import { hostname } from "node:os";
import { inspect } from "node:util";
import { MessageChannel, Worker as Thread, type MessagePort } from "node:worker_threads";
import { millis, type Duration } from "./duration.js";
import { fromWire, invalid, MortarMQError } from "./errors.js";
import { Job, Reject, RetryLater, type Delivery } from "./job.js";
import { Leases, type Command, type LeaseOptions, type Notice, type Outcome } from "./leases.js";
import { encode, type Encoded } from "./payload.js";
import { closeOnSignals } from "./signals.js";
import type { ClientOptions } from "./transport.js";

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
  logger?: { warn(message: string): void };
}

interface Task {
  delivery: Delivery;
  controller: AbortController;
  /** As the controller's signal says, which is slow to read. */
  aborted?: boolean;
}

const resultBytesMax = 65_536;
const errorCharsMax = 8192;
// A handler gets this long to react to its signal, when the grace has ended.
const abortMillis = 1000;
const blockedMillis = 1000;

/** Runs a handler for the jobs of a queue. Its requests are made by Leases. */
export class Worker {
  /** Resolves when the worker has closed. Rejects if the broker refuses it for good, as for a wrong token. */
  readonly closed: Promise<void>;
  readonly #queue: string;
  readonly #handler: Handler;
  readonly #logger: { warn(message: string): void };
  readonly #graceMillis: number;
  readonly #send: (command: Command) => void;
  /** By receipt: the jobs that have no outcome yet. */
  readonly #tasks = new Map<string, Task>();
  readonly #unstarted: Task[] = [];
  #outcomes: Outcome[] = [];
  #state: "working" | "stopping" | "stopped" | "ending" = "working";
  #error: Error | undefined;
  /** A handler has run since the event loop was last checked. */
  #wasBusy = false;

  constructor(client: ClientOptions, queue: string, path: string, handler: Handler, options: WorkerOptions) {
    const { concurrency = 1, lease, grace = "30s", group, name = `${hostname()}-${process.pid}`, signals = true, logger = console } = options;
    if (typeof handler !== "function") throw invalid("the handler must be a function");
    if (!Number.isInteger(concurrency) || concurrency < 1) throw invalid(`concurrency must be a whole number from 1, not ${inspect(concurrency)}`);
    const leaseMillis = lease === undefined ? undefined : millis("lease", lease, "500ms", "12h");
    this.#queue = queue;
    this.#handler = handler;
    this.#logger = logger;
    this.#graceMillis = millis("grace", grace);

    const port = this.#startLeases({ client, path, group, worker: name, concurrency, leaseMillis });
    this.#send = port.postMessage.bind(port);
    const watch = this.#watchEventLoop();
    const ignoreSignals = signals ? closeOnSignals(this) : undefined;
    this.closed = new Promise<void>((resolve, reject) => {
      port.on("message", (notice: Notice) => {
        if (notice.kind !== "ended") this.#onNotice(notice);
        else if (this.#error) reject(this.#error);
        else resolve();
      });
      port.on("error", (error: Error) => {
        for (const task of this.#tasks.values()) this.#abort(task, "LEASE_LOST", `the worker's thread has failed: ${error.message}`);
        reject(error);
      });
    }).finally(() => {
      clearInterval(watch);
      ignoreSignals?.();
    });
  }

  /** Takes no more jobs, and lets running ones finish. After the grace it aborts their signals and gives them back. */
  close({ grace }: { grace?: Duration } = {}): Promise<void> {
    const graceMillis = millis("grace", grace ?? this.#graceMillis);
    if (this.#state === "working") {
      this.#state = "stopping";
      this.#send({ kind: "stop" });
      if (this.#tasks.size > 0 && graceMillis > 0) this.#warn(`closing: ${this.#tasks.size} jobs get up to ${graceMillis / 1000} s to finish`);
    }
    setTimeout(() => {
      for (const task of this.#tasks.values()) this.#abort(task, "SHUTDOWN", "the worker is closing");
      setTimeout(() => {
        if (this.#tasks.size > 0) this.#warn(`${this.#tasks.size} jobs ignore their signal, and are given back while they run`);
        for (const receipt of this.#tasks.keys()) this.#finish({ receipt, nack: { release: true } });
      }, abortMillis).unref();
    }, graceMillis).unref();
    return this.closed;
  }

  #startLeases(options: LeaseOptions): Thread | MessagePort {
    const program = import.meta.url?.endsWith("/worker.js") ? new URL("thread.js", import.meta.url) : undefined;
    // The flags of the process, such as loaders, are for the application's code.
    if (program && existsSync(program)) return new Thread(program, { workerData: options, execArgv: [] });
    this.#warn("mortarmq is bundled, so a blocked event loop can lose leases: mark the package as external");
    const { port1, port2 } = new MessageChannel();
    void new Leases(port2, options).run();
    return port1;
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
      if (task && notice.code === "LEASE_LOST") this.#warn(`job ${task.delivery.job}: ${notice.message}`);
      if (task) this.#abort(task, notice.code, notice.message);
    } else if (notice.kind === "warning") {
      this.#warn(notice.message);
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
    const { receipt, job: id, attempt } = task.delivery;
    if (this.#state !== "working" || task.aborted) return this.#finish({ receipt, nack: { release: true } });
    this.#wasBusy = true;
    let outcome: Outcome;
    try {
      const handler = this.#handler;
      outcome = { receipt, result: this.#encodeResult(id, await handler(new Job(task.delivery, task.controller))) };
    } catch (error) {
      const text = describe(error);
      if (task.aborted) {
        outcome = { receipt, nack: { release: true } };
      } else if (error instanceof RetryLater) {
        outcome = { receipt, nack: { text, delay: `${error.delayMillis}ms` } };
      } else {
        outcome = { receipt, nack: { text, reject: error instanceof Reject || undefined } };
        this.#warn(`job ${id} has failed in attempt ${attempt}: ${text}`);
      }
    }
    this.#finish(outcome);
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
      this.#warn(`the result of job ${id} is dropped: ${(error as Error).message}`);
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
    let quietUntil = 0;
    return setInterval(() => {
      const now = performance.now();
      const late = now - last - interval;
      if (late > blockedMillis && this.#wasBusy && now > quietUntil) {
        quietUntil = now + 60_000;
        this.#warn(`the event loop was blocked for ${(late / 1000).toFixed(1)} s, which held up other jobs, cancels and signals: move heavy work to a thread`);
      }
      last = now;
      this.#wasBusy = this.#tasks.size > 0;
    }, interval).unref();
  }

  #warn(message: string): void {
    // An error may quote a job's value, which must not steer the terminal.
    this.#logger.warn(`mortarmq: ${this.#queue}: ${message}`.replace(/[^\P{Cc}\n\t]/gu, "\uFFFD"));
  }
}

/** Returns the stack of an error and its causes. Other properties may hold secrets. */
function describe(error: unknown, depth = 0): string {
  let text = error instanceof Error ? String(error.stack ?? error) : typeof error === "string" ? error : inspect(error);
  if (error instanceof Error && error.cause !== undefined && depth < 5) text += `\nCaused by: ${describe(error.cause, depth + 1)}`;
  if (text.length > errorCharsMax) text = `${text.slice(0, errorCharsMax / 2)}\n[...]\n${text.slice(-errorCharsMax / 2)}`;
  return text.toWellFormed();
}
