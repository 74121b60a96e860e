import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers";
import { decisiveOf, RetryLater } from "../common/control.js";
import { labelOf, needDefaultGroup, type Delivery } from "../common/delivery.js";
import type { Rule } from "../common/edition.js";
import { MortarMQError } from "../common/errors.js";
import type { Log, LogLevel } from "../common/log.js";
import { isMistake } from "../common/mistakes.js";
import { encode, type Encoded } from "../common/payload.js";
import type { Schema } from "../common/schema.js";
import type { Strictness } from "../common/strictness.js";
import type { ReplayCache } from "../workflows/cache.js";
import { Session, type Host, type ReplayOptions, type TestControl } from "../workflows/session.js";
import type { RetriedStep, Store } from "../workflows/store.js";
import { TypedValue } from "../workflows/values.js";
import { Workflow } from "../workflows/workflow.js";
import { BatchCall, Job, type JobLink } from "./job.js";
import { uncaptured, type LogContext } from "./job-log.js";
import type { Outcome } from "./leases.js";
import { RecordedStart } from "./once.js";
import { LogWriter, type LogPart } from "./run-log.js";
import { RunClock } from "../common/run-clock.js";
import type { Timeout } from "./timeout.js";

/** What it returns is the job's result. If it throws, the job is retried. */
export type Handler<T = unknown, R = unknown> = (job: Job<T>) => R | Promise<R>;

export type AbortCode = "JOB_CANCELLED" | "LEASE_LOST" | "SHUTDOWN" | "TIMEOUT";

/** Where an attempt comes from: a Worker, a supervisor or a test. */
export interface Owner {
  /** Or the name of a subscriber. */
  queue: string;
  /** Asked right before the handler is called. */
  mayStart(attempt: Attempt): boolean;
  report(receipt: string, progress: string): void;
  log(receipt: string, part: LogPart): void;
  finish(outcome: Outcome): void;
  /** Calls the job's handler. */
  call?(delivery: Delivery, handler: () => unknown, hasTimeout: boolean): unknown;
  /** The attempt's `isUnrepeatable`, `isTimeoutFinal` or `hasFailedStep` has changed. */
  onFinality?(attempt: Attempt): void;
  /** The job is a workflow. If it has a timeout, that would fail these steps. */
  onSteps?(receipt: string, running: RetriedStep[]): void;
  /** The job's timeout has begun anew. */
  onRenew?(receipt: string): void;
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
  /** Its start is recorded, and its handler has not asked for another run. */
  isUnrepeatable?: boolean;
  /** It has a timeout that `retryOn` does not list. */
  isTimeoutFinal?: boolean;
  /** A step has counted a failure that is not caught yet, so a nack costs the job no attempt. */
  hasFailedStep?: boolean;
  start?: RecordedStart;
  /** The arguments of its handler, and what that has returned or thrown, for `onSettled`. */
  end?: { json: string; value?: unknown; error?: unknown };
}

/** What a task says about the outcomes of its runs. */
export interface RunOptions {
  retryList?: {
    sparesOwnAttempts: boolean;
    hasTimeout: boolean;
    appliesTo(delivery: Delivery, stepAttempts?: number): boolean;
    has(error: unknown): boolean;
  };
  /** As the task declares them now. A job has those of its publish. */
  attempts?: number;
  atMostOnce?: boolean;
  /** It is false under `app.testing`, where nothing interrupts a run. */
  recordsStart?: boolean;
  ignoreResult?: boolean;
}

/** What a Runner runs. */
export interface Program {
  handler: Handler;
  store(queue: string): Store;
  cache?: ReplayCache;
  test?: TestControl;
  strictness(task: string): Strictness;
  /** Strings and bytes become JSON too. */
  hasJSONResults?: boolean;
  /** In milliseconds, by task. */
  timeouts?: Map<string, number>;
  /** From this level on, the lines of `console` go into the log of a run too. */
  captureLogs?: LogLevel;
  rejects?(task: string, error: unknown): boolean;
  replayOptions?(task: string): ReplayOptions | undefined;
  runOptions?(task: string): RunOptions | undefined;
  callbacks?: { exist: boolean; call(attempt: Attempt, outcome: Outcome, log: Log): Promise<void> };
  restartsForSignals?(task: string): boolean;
  /** Checks the arguments of a restart, and returns their JSON. */
  encodeArguments?(job: Job, args: unknown): Promise<string>;
}

const unchecked: ReplayOptions = { rules: new Set(), retiredPatches: [], stalls: new Map() };
const progressMillis = 100;

// All jobs share these getters. V8 would keep a job's own ones, and with them the whole run, until
// its next full collection.
const ownWorkflow = Symbol("workflow");
const attemptGetters: PropertyDescriptorMap = {};
for (const field of ["failures", "maxAttempts", "isLastAttempt"] as const) {
  attemptGetters[field] = {
    get(this: { [ownWorkflow]: Workflow }) {
      return this[ownWorkflow].attempts[field];
    },
  };
}

/** An attempt whose handler has been called. */
export class Run implements JobLink, Host, LogContext {
  job: Job;
  readonly queue: string;
  readonly options: RunOptions;
  readonly controller = new AbortController();
  /** As the controller's signal says, which is slow to read. */
  reason: MortarMQError | undefined;
  readonly batch: BatchCall | undefined;
  workflow: Workflow | undefined;
  timeout: Timeout | undefined;
  clock: RunClock | undefined;
  hint: object | undefined;
  readonly began = performance.now();
  burst: number | undefined;
  isDone = false;
  isDry = false;
  /** Those that a timeout would fail. */
  runningSteps: RetriedStep[] | undefined;
  readonly #attempt: Attempt;
  readonly #program: Program;
  readonly #log: Log;
  #logWriter: LogWriter | undefined;
  #unsent: string | undefined;
  #reportAt = 0;
  #hasReadSignal = false;
  #hasReturned = false;
  #typedArguments: TypedValue | undefined;

  constructor(attempt: Attempt, program: Program, log: Log) {
    this.queue = attempt.delivery.topic ?? attempt.owner.queue;
    this.#attempt = attempt;
    this.#program = program;
    this.#log = log;
    this.batch = attempt.delivery.events && new BatchCall();
    this.job = new Job(attempt.delivery, this);
    this.options = program.runOptions?.(this.job.task) ?? {};
  }

  get strictness(): Strictness {
    return this.#program.strictness(this.job.task);
  }

  get replayOptions(): ReplayOptions {
    return this.#program.replayOptions?.(this.job.task) ?? unchecked;
  }

  get cache(): ReplayCache | undefined {
    return this.#program.cache;
  }

  get test(): TestControl | undefined {
    return this.#program.test;
  }

  get captureLogs(): LogLevel | undefined {
    return this.#program.captureLogs;
  }

  useWorkflow(): Workflow {
    if (!this.workflow) {
      const store = this.#program.store(this.queue);
      const { delivery } = this.#attempt;
      const session = new Session(delivery, this.strictness, this.replayOptions, store, this);
      this.workflow = new Workflow(session);
      this.workflow.typedArguments = this.#typedArguments;
      this.#followAttempts(this.workflow);
      this.#watchSignal();
    }
    return this.workflow;
  }

  /** Gives the job the value of its last restart. A delivery has the one that was published. */
  async loadValue(): Promise<void> {
    const workflow = this.useWorkflow();
    const value = await workflow.restartedWith();
    if (!value) return;
    this.job = new Job({ ...this.#attempt.delivery, ...value }, this);
    this.#followAttempts(workflow);
  }

  /** In a workflow these fields differ from step to step. */
  #followAttempts(workflow: Workflow): void {
    Object.defineProperty(this.job, ownWorkflow, { value: workflow });
    Object.defineProperties(this.job, attemptGetters);
  }

  async encodeArguments(args: unknown): Promise<Encoded> {
    return encode((await this.#program.encodeArguments?.(this.job, args)) ?? args);
  }

  /** It has a session of its own, because most such jobs never need a workflow. */
  async recordStart(): Promise<void> {
    const attempt = this.#attempt;
    needDefaultGroup(attempt.delivery, "atMostOnce");
    const store = this.#program.store(this.queue);
    const session = new Session(attempt.delivery, this.strictness, unchecked, store, this);
    attempt.start = new RecordedStart(session, this.workflow?.recordedStart);
    await attempt.start.record();
    attempt.isUnrepeatable = true;
    attempt.owner.onFinality?.(attempt);
  }

  #retryList(step?: RetriedStep): RunOptions["retryList"] {
    const { retryList } = this.options;
    if (!retryList || (!step && this.workflow?.hasStepDecided)) return undefined;
    return retryList.appliesTo(this.#attempt.delivery, step?.attempts) ? retryList : undefined;
  }

  useClock(): RunClock {
    const { owner, delivery } = this.#attempt;
    // A supervisor must not take the wait for a job that ignores its timeout.
    this.clock ??= new RunClock(
      () => this.timeout && !this.reason && owner.onRenew?.(delivery.receipt),
    );
    return this.clock;
  }

  isTimeoutFinal(step?: RetriedStep): boolean {
    return this.#retryList(step)?.hasTimeout === false;
  }

  rejects(error: unknown, step?: RetriedStep): boolean {
    // An abort may cause any error.
    if (this.reason) {
      const hasAsked = decisiveOf(error) instanceof RetryLater;
      return this.reason.code === "TIMEOUT" && !hasAsked && this.isTimeoutFinal(step);
    }
    if (this.#retryList(step)?.has(error) === false) return true;
    if (this.#program.rejects?.(this.job.task, error)) return true;
    const problem = "no retry can fix it, but each repeats the work before it";
    return isMistake(error) && this.#applies("rejectMistakes", "a mistake in a call", problem);
  }

  stabilize(schema: Schema, args: unknown): Promise<unknown> | undefined {
    const json = this.job.text() || "{}";
    if (this.workflow) return this.workflow.stabilize("arguments", schema, json, args);
    // Only its first call shows that a job is a workflow.
    if (this.replayOptions.rules.has("stableValues"))
      this.#typedArguments = new TypedValue(schema, json, args);
    return undefined;
  }

  onSignalRead(): void {
    if (this.#hasReadSignal) return;
    this.#hasReadSignal = true;
    this.#watchSignal();
  }

  /** After `const { signal } = job`, a step reads the signal without the job's getter. */
  #watchSignal(): void {
    const { workflow } = this;
    if (!workflow || !this.#hasReadSignal) return;
    const { signal } = this.controller;
    for (const name of ["aborted", "addEventListener"]) {
      Object.defineProperty(signal, name, {
        configurable: true,
        get() {
          if (workflow.runningStep) workflow.runningStep.hasReadSignal = true;
          return Reflect.get(Object.getPrototypeOf(signal), name, signal);
        },
        set: (value) => Object.defineProperty(signal, name, { value, writable: true }),
      });
    }
  }

  onReturn(): void {
    // Middleware returns later, and an abort in between has not cut the handler short.
    if (this.#hasReturned) return;
    this.#hasReturned = true;
    if (this.#hasReadSignal && !this.job.suspended) this.checkInterrupted();
  }

  checkInterrupted(): void {
    if (!this.reason || this.reason.code === "JOB_CANCELLED") return;
    const problem = "it is kept, though job.signal has aborted and may have cut it short";
    if (this.#applies("discardInterrupted", "a result after an abort", problem)) throw this.reason;
  }

  /** Reports whether the task has a rule. A strict task without an edition gets a warning. */
  #applies(rule: Rule, place: string, problem: string): boolean {
    const { rules, hasEdition } = this.replayOptions;
    if (this.strictness.isStrict && !hasEdition) {
      this.strictness.warn({ place, problem, cure: `set edition: "0.9" for its rule ${rule}` });
    }
    return rules.has(rule);
  }

  onFailedStep(hasFailedStep: boolean): void {
    this.#attempt.hasFailedStep = hasFailedStep;
    this.#attempt.owner.onFinality?.(this.#attempt);
  }

  onSteps(running: RetriedStep[]): void {
    const { owner, delivery } = this.#attempt;
    const isNews = !this.runningSteps || this.#program.timeouts?.has(this.job.task);
    this.runningSteps = running;
    if (isNews) owner.onSteps?.(delivery.receipt, running);
  }

  onWait(): string | undefined {
    this.#attempt.owner.onWait?.(this.#attempt.delivery.receipt);
    return this.#logWriter?.text;
  }

  log(level: LogLevel, text: string): void {
    // Code that has caught a suspension, as allSettled does, would report it as a failure.
    if (this.workflow?.isUnwinding) return;
    const isMinor = level === "debug" || level === "info";
    if (isMinor && this.workflow?.withholds(() => this.#write(level, text))) return;
    this.#write(level, text);
  }

  #write(level: LogLevel, text: string): void {
    this.record(level, text);
    uncaptured(() => this.#log.write(level, `${labelOf(this.#attempt.delivery)}: ${text}`));
  }

  warn(message: string): void {
    this.log("warn", message);
  }

  record(level: LogLevel, text: string): void {
    const { owner, delivery } = this.#attempt;
    if (!delivery.history) return;
    this.#logWriter ??= new LogWriter((part) => owner.log(delivery.receipt, part));
    this.#logWriter.write(level, text);
  }

  /** Gives the owner the progress and the lines that were held back. */
  flush(): void {
    this.#sendProgress();
    this.#logWriter?.flush();
  }

  /** It reads the clock, because a handler that blocks the event loop lets no timer run. */
  report(progress: string): void {
    const hasTimer = this.#unsent !== undefined;
    this.#unsent = progress;
    if (performance.now() >= this.#reportAt) this.#sendProgress();
    else if (!hasTimer) setTimeout(() => this.#sendProgress(), progressMillis).unref();
  }

  #sendProgress(): void {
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
