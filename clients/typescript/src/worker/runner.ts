import { performance } from "node:perf_hooks";
import { clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } from "node:timers";
import { decisiveOf, Decline, Reject, RetryLater } from "../common/control.js";
import { isLastAttempt, labelOf, type Delivery } from "../common/delivery.js";
import { invalid, MortarMQError } from "../common/errors.js";
import { describe, isError, shorten, type Log } from "../common/log.js";
import { tellOfLoss } from "../common/losses.js";
import { encode, toJSON } from "../common/payload.js";
import type { Strictness } from "../common/strictness.js";
import type { Store } from "../workflows/store.js";
import { NoRoom, Workflow, type Host } from "../workflows/workflow.js";
import { concluding, Job, type JobLink } from "./job.js";
import { resultRefused, type LeaseHost, type Outcome } from "./leases.js";

/** What it returns is the job's result. If it throws, the job is retried. */
export type Handler<T = unknown, R = unknown> = (job: Job<T>) => R | Promise<R>;

export type AbortCode = "JOB_CANCELLED" | "LEASE_LOST" | "SHUTDOWN" | "TIMEOUT";

/** Where an attempt comes from: a Worker, a supervisor or a test. */
export interface Owner {
  queue: string;
  /** Asked right before the handler is called. */
  mayStart(attempt: Attempt): boolean;
  report(receipt: string, progress: string): void;
  finish(outcome: Outcome): void;
  /** Calls the handler of a job that has a timeout. */
  callTimed?(receipt: string, handler: () => unknown): unknown;
  /** The job is about to send a wait, which may void its receipt. */
  onWait?(receipt: string): void;
  /** The job's signal has aborted. */
  onAbort?(receipt: string, reason: MortarMQError): void;
}

/** One delivery of a job, until it has an outcome. */
export interface Attempt {
  delivery: Delivery;
  owner: Owner;
  /** The owner no longer wants it to run. */
  aborted: boolean;
}

/** Runs attempts, and gives the outcome of each to its owner. */
export interface Executor {
  /** Default: the thread of all workers. */
  readonly leaseHost?: LeaseHost;
  start(attempts: Attempt[]): void;
  /** Asks the handler to stop. */
  abort(attempt: Attempt, code: AbortCode, message: string): void;
  /** Ends aborted attempts without waiting for their handlers. */
  abandon(attempts: Attempt[]): void;
}

/** What a Runner runs. */
export interface Program {
  handler: Handler;
  store(queue: string): Store;
  strictness(task: string): Strictness;
  /** Strings and bytes become JSON too. */
  hasJSONResults?: boolean;
  /** In milliseconds, by task. */
  timeouts?: Map<string, number>;
}

const resultBytesMax = 65_536;
const blockedMillis = 1000;
const progressMillis = 100;
const noRoomDelay = "10s";

export const timedOut = (timeoutMillis: number): string =>
  `timed out after ${timeoutMillis / 1000} s`;

export function giveBack({ owner, delivery }: Attempt): void {
  owner.finish({ receipt: delivery.receipt, nack: { release: true } });
}

/** An attempt whose handler has been called. */
class Run implements JobLink, Host {
  readonly job: Job;
  readonly queue: string;
  readonly controller = new AbortController();
  /** As the controller's signal says, which is slow to read. */
  reason: MortarMQError | undefined;
  workflow: Workflow | undefined;
  isDone = false;
  readonly #attempt: Attempt;
  readonly #program: Program;
  readonly #log: Log;
  #unsent: string | undefined;
  #reportAt = 0;

  constructor(attempt: Attempt, program: Program, log: Log) {
    this.queue = attempt.owner.queue;
    this.#attempt = attempt;
    this.#program = program;
    this.#log = log;
    this.job = new Job(attempt.delivery, this);
  }

  get strictness(): Strictness {
    return this.#program.strictness(this.job.task);
  }

  useWorkflow(): Workflow {
    this.workflow ??= new Workflow(
      this.#attempt.delivery,
      this.strictness,
      this.#program.store(this.queue),
      this,
    );
    return this.workflow;
  }

  onNewStep(): void {
    const { delivery } = this.#attempt;
    delivery.failures = 0;
    Object.assign(this.job, { failures: 0, isLastAttempt: isLastAttempt(delivery) });
  }

  onWait(): void {
    this.#attempt.owner.onWait?.(this.#attempt.delivery.receipt);
  }

  /** It reads the clock, because a handler that blocks the event loop lets no timer run. */
  report(progress: string): void {
    const hasTimer = this.#unsent !== undefined;
    this.#unsent = progress;
    if (performance.now() >= this.#reportAt) this.sendProgress();
    else if (!hasTimer) setTimeout(() => this.sendProgress(), progressMillis).unref();
  }

  sendProgress(): void {
    if (this.#unsent === undefined) return;
    this.#attempt.owner.report(this.#attempt.delivery.receipt, this.#unsent);
    this.#unsent = undefined;
    this.#reportAt = performance.now() + progressMillis;
  }

  abort(code: AbortCode, message: string): void {
    if (code === "LEASE_LOST" && this.reason?.code !== code) {
      if (this.job.suspended) return; // it has given up its lease
      this.#log.warn(`${labelOf(this.#attempt.delivery)}: ${message}`);
    }
    if (this.reason) return;
    this.reason = new MortarMQError(code, message);
    this.#attempt.owner.onAbort?.(this.#attempt.delivery.receipt, this.reason);
    this.controller.abort(this.reason);
  }
}

/** Calls a handler in this process, and turns its end into an outcome. */
export class Runner implements Executor {
  readonly #program: Program;
  readonly #log: Log;
  readonly #unstarted: Attempt[] = [];
  readonly #runs = new Map<Attempt, Run>();
  /** Checks the event loop while handlers run. */
  #watch: NodeJS.Timeout | undefined;
  #warnOfBlockAt = 0;
  #warnOfDeclineAt = 0;

  constructor(program: Program, log: Log) {
    this.#program = program;
    this.#log = log;
  }

  start(attempts: Attempt[]): void {
    const idle = this.#unstarted.length === 0;
    this.#unstarted.push(...attempts);
    if (idle) this.#startAll();
  }

  abort(attempt: Attempt, code: AbortCode, message: string): void {
    const run = this.#runs.get(attempt);
    // A renewal that is refused after a suspension can overtake the answer that tells of it.
    if (code === "LEASE_LOST" && run?.workflow?.pendingWait) {
      void run.workflow.pendingWait.then(() => run.abort(code, message));
    } else {
      run?.abort(code, message);
    }
  }

  abandon(attempts: Attempt[]): void {
    if (attempts.length > 0) {
      this.#log.warn(
        `${attempts.length} jobs ignore their signal, and are given back while they run`,
      );
    }
    for (const attempt of attempts) {
      const reason = this.#runs.get(attempt)?.reason;
      this.#runs.delete(attempt);
      if (reason?.code === "TIMEOUT") {
        attempt.owner.finish({ receipt: attempt.delivery.receipt, nack: { text: reason.message } });
      } else {
        giveBack(attempt);
      }
    }
  }

  #startAll(): void {
    // Between handlers that block, outcomes must leave and signals arrive.
    for (const began = performance.now(); this.#unstarted.length > 0;) {
      if (performance.now() - began > 20) {
        // The owner sends outcomes in the first round of immediates.
        setTimeout(() => setImmediate(() => setImmediate(() => this.#startAll())));
        return;
      }
      void this.#run(this.#unstarted.shift()!);
    }
  }

  async #run(attempt: Attempt): Promise<void> {
    const { delivery, owner } = attempt;
    const { receipt } = delivery;
    if (attempt.aborted || !owner.mayStart(attempt)) return giveBack(attempt);
    this.#watch ??= this.#watchEventLoop();
    const { handler, timeouts } = this.#program;
    const run = new Run(attempt, this.#program, this.#log);
    this.#runs.set(attempt, run);
    const timeout = timeouts?.get(delivery.task ?? "");
    const timer =
      timeout === undefined
        ? undefined
        : setTimeout(() => this.#timeOut(delivery, run, timeout), timeout).unref();
    let outcome: Outcome;
    try {
      const call = () => handler(run.job);
      const value = await concluding(run.job, () =>
        timer && owner.callTimed ? owner.callTimed(receipt, call) : call(),
      );
      try {
        outcome = run.job.suspended
          ? { receipt, suspended: true }
          : this.#onResult(receipt, run, value);
      } catch (error) {
        outcome = { receipt, nack: await this.#onBadResult(delivery, run, error as Error) };
      }
    } catch (error) {
      outcome = { receipt, nack: this.#onFailure(delivery, run, error) };
    }
    if (run.workflow?.stepBegan && outcome.nack && !outcome.nack.release) {
      outcome.nack.step_began = true;
    }
    run.isDone = !outcome.nack && !outcome.suspended;
    clearTimeout(timer);
    run.sendProgress();
    this.#runs.delete(attempt);
    owner.finish(outcome);
  }

  #timeOut(delivery: Delivery, run: Run, timeoutMillis: number): void {
    this.#log.warn(`${labelOf(delivery)} has ${timedOut(timeoutMillis)}, and is asked to stop`);
    run.abort("TIMEOUT", timedOut(timeoutMillis));
  }

  /** Logs what a handler has thrown, and returns what the broker is told. */
  #onFailure(delivery: Delivery, { reason }: Run, error: unknown): Outcome["nack"] {
    const text = describe(error);
    if (reason && reason.code !== "TIMEOUT") {
      const isTheAbort = error === reason || (isError(error) && error.name === "AbortError");
      if (!isTheAbort) {
        this.#log.warn(`${labelOf(delivery)} has failed after its signal aborted: ${text}`);
      }
      return { release: true };
    }
    if (error instanceof NoRoom) {
      this.#log.warn(`${labelOf(delivery)} waits for room: ${error.message}`);
      return { release: true, delay: noRoomDelay };
    }
    const decisive = decisiveOf(error);
    if (decisive instanceof Decline && !reason) {
      return this.#decline(delivery, shorten(decisive.message, 1000));
    }
    const failed = `${labelOf(delivery)} has failed in attempt ${delivery.attempt}`;
    const isLast = decisive instanceof Reject || isLastAttempt(delivery);
    if (isLast) this.#log.error(failed, error);
    const full = reason ? `${reason.message}\n${text}` : text;
    if (decisive instanceof RetryLater) return { text: full, delay: `${decisive.delayMillis}ms` };
    if (!isLast) this.#log.warn(`${failed}: ${text}`);
    return { text: full, reject: decisive instanceof Reject || undefined };
  }

  #decline(delivery: Delivery, text: string): Outcome["nack"] {
    // During a deploy there may be thousands.
    if (performance.now() >= this.#warnOfDeclineAt) {
      this.#warnOfDeclineAt = performance.now() + 10_000;
      this.#log.warn(`${labelOf(delivery)} is left to another worker: ${text}`);
    }
    return { decline: true, text };
  }

  #onResult(receipt: string, { strictness }: Run, value: unknown): Outcome {
    if (value === undefined || value === null) return { receipt };
    const result = encode(this.#program.hasJSONResults ? toJSON(value) : value);
    const size = Buffer.byteLength(result.value, result.value_encoding);
    if (size > resultBytesMax) {
      throw invalid(`it has ${size} bytes, and at most ${resultBytesMax} are kept`);
    }
    if (this.#program.hasJSONResults) tellOfLoss(strictness, "result", value);
    return { receipt, result, needsResult: strictness.isStrict };
  }

  /** The handler has had its effect, so its result never leads to a retry. */
  async #onBadResult(delivery: Delivery, run: Run, error: Error): Promise<Outcome["nack"]> {
    if (run.strictness.isStrict) {
      const refusal = new Reject(resultRefused(error));
      this.#log.error(`${labelOf(delivery)} is dead`, refusal);
      return { text: describe(refusal), reject: true };
    }
    // A parent must not go on without it.
    if (await run.useWorkflow().hasParent()) {
      throw new Reject(`the result cannot be kept for the parent: ${error.message}`);
    }
    this.#log.error(`the result of ${labelOf(delivery)} is dropped`, error);
    return undefined;
  }

  #watchEventLoop(): NodeJS.Timeout {
    const interval = 100;
    let last = performance.now();
    return setInterval(() => {
      const now = performance.now();
      const late = now - last - interval;
      if (late > blockedMillis && now > this.#warnOfBlockAt) {
        this.#warnOfBlockAt = now + 60_000;
        this.#log.warn(
          `the event loop was blocked for ${(late / 1000).toFixed(1)} s, ` +
            `which held up other jobs, cancels and signals: move heavy work to a thread`,
        );
      }
      last = now;
      if (this.#runs.size > 0) return;
      clearInterval(this.#watch);
      this.#watch = undefined;
    }, interval).unref();
  }
}
