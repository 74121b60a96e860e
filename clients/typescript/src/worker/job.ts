import { hostKey } from "../common/adapter.js";
import { failuresOf, isLastAttempt, type Delivery } from "../common/delivery.js";
import type { Duration } from "../common/duration.js";
import { invalid } from "../common/errors.js";
import type { LogLevel } from "../common/log.js";
import {
  decodeHeaders,
  decodeKey,
  eventIdHeader,
  Payload,
  toJSON,
  type Priority,
  type Returned,
} from "../common/payload.js";
import type { RunClock } from "../common/run-clock.js";
import type { Schema } from "../common/schema.js";
import { senders } from "../common/sender.js";
import type {
  AllStepOptions,
  ArgsOf,
  AskOptions,
  Calls,
  Child,
  Contender,
  FirstOptions,
  StepCodec,
  StepOptions,
  TypedStep,
  Winner,
  ChildOptions,
  ChildOutcome,
  ChildTask,
  Items,
  MapOptions,
  ResultOf,
  Results,
  SignalWaitOptions,
  StepFunction,
} from "../workflows/types.js";
import { makeJobLog, type JobLog } from "./job-log.js";

/** What has become of the events in one call of a batch, by their position in its delivery. */
export class BatchCall {
  /** Those that the handler has got. */
  readonly called: Delivery[] = [];
  /** The errors of the invalid events, and null for the skipped ones. */
  readonly uncalled = new Map<number, Error | null>();
  /** What the handler has given to `fail`. */
  readonly failed = new Map<number, unknown>();
}

/** A job's link to the worker that runs it. */
export interface JobLink {
  readonly queue: string;
  readonly controller: AbortController;
  readonly clock?: RunClock;
  readonly batch?: BatchCall;
  report(progress: string): void;
  log(level: LogLevel, text: string): void;
  /** Undefined until it is used. */
  readonly workflow: Calls | undefined;
  useWorkflow(): Calls;
  rejects?(error: unknown): boolean;
  readonly isDry?: boolean;
  /** Stops waiting for the handler. */
  cutOff?: (error?: Error) => void;
  /** The handler reads its signal outside steps. */
  onSignalRead?(): void;
  /** The handler has returned. Throws if its result must be discarded. */
  onReturn?(): void;
  stabilize?(schema: Schema, args: unknown): Promise<unknown> | undefined;
}

const progressBytesMax = 1024;

let linkOf: (job: Job) => JobLink;

/** Returns the job as the broker has sent it. */
export let deliveryOf: (job: Job) => Delivery;
export const clockOf = (job: Job): RunClock | undefined => linkOf(job).clock;
export const batchOf = (job: Job): BatchCall | undefined => linkOf(job).batch;

/** Calls a handler. If it has used its workflow, that has the last word on how the run ends. */
export async function concluding(job: Job, handler: () => unknown): Promise<unknown> {
  const link = linkOf(job);
  let value: unknown;
  try {
    value = await new Promise((resolve, reject) => {
      link.cutOff = reject;
      Promise.resolve(handler()).then(resolve, reject);
    });
    link.onReturn?.();
  } catch (reason) {
    if (!link.workflow) throw reason;
    return link.workflow.conclude({ status: "rejected", reason });
  }
  return link.workflow ? link.workflow.conclude({ status: "fulfilled", value }) : value;
}

/** Calls a handler so that its workflow learns of its publishes and signals. */
export function asSender(job: Job, handler: () => unknown): unknown {
  return senders.run(linkOf(job), handler);
}

/** Returns the end of a run that is still unwinding, if its job will be replayed. */
export function interruptionOf(job: Job): Error | undefined {
  return linkOf(job).workflow?.interruption;
}

/** Reports whether an earlier run of the job has saved a step, started a child or waited. */
export function hasBegun(job: Job): Promise<boolean> {
  return linkOf(job).useWorkflow().hasBegun();
}

/** Ends a run that is checking its replay, and holds its job. Any other goes on. */
export function holdIfReplaying(job: Job, problem: string, cure: string): void {
  linkOf(job).workflow?.holdIfReplaying(problem, cure);
}

/** Returns a promise of the arguments if a workflow may have recorded their defaults. */
export function stabilizeArguments(
  job: Job,
  schema: Schema,
  args: unknown,
): Promise<unknown> | undefined {
  return linkOf(job).stabilize?.(schema, args);
}

/** Reports whether the run only replays its job, for a check or a test. */
export function isDryRun(job: Job): boolean {
  return linkOf(job).isDry ?? false;
}

/** Returns the signal of the step that the caller is inside, if that step has its own timeout. */
export function stepSignalOf(job: Job): AbortSignal | undefined {
  return linkOf(job).workflow?.runningStep?.signal;
}

/** Reports whether the `rejectOn` of the job's task matches an error. */
export function isRejected(job: Job, error: unknown): boolean {
  return linkOf(job).rejects?.(error) ?? false;
}

/** What a handler gets. `json()`, `text()` and `bytes()` read its value, and `restart` takes `Args`. */
export class Job<T = unknown, Args = T> extends Payload<T> {
  readonly id: string;
  readonly queue: string;
  /** Empty if the job has none. */
  readonly task: string;
  /** Counts the deliveries from 1, also those that were given back. */
  readonly attempt: number;
  /** The failed attempts that make a dead letter, or 0 for no limit. */
  readonly maxAttempts: number;
  /** The attempts that have failed so far. */
  readonly failures: number;
  /** No attempt is left after this one. `Reject`, `rejectOn` and `retryOn` can end a job sooner. */
  readonly isLastAttempt: boolean;
  /** A Buffer only if it is not UTF-8. */
  readonly key: string | Buffer;
  readonly priority: Priority;
  readonly headers: Record<string, string>;
  readonly published: Date;
  /** The id of the first job. It stays when the retry of a dead workflow makes a new one. */
  readonly workflowId: string;
  readonly #link: JobLink;
  readonly #delivery: Delivery;
  #log: JobLog | undefined;

  static {
    linkOf = (job) => job.#link;
    deliveryOf = (job) => job.#delivery;
    Object.defineProperty(this.prototype, hostKey, {
      get(this: Job) {
        return this.#link.useWorkflow().adapterHost;
      },
    });
  }

  constructor(delivery: Delivery, link: JobLink) {
    super(delivery.value, delivery.value_encoding);
    this.id = delivery.job;
    this.queue = link.queue;
    this.task = delivery.task ?? "";
    this.attempt = delivery.attempt;
    this.maxAttempts = delivery.max_attempts;
    this.failures = failuresOf(delivery);
    this.isLastAttempt = isLastAttempt(delivery);
    this.key = decodeKey(delivery);
    this.priority = delivery.priority ?? "normal";
    this.headers = decodeHeaders(delivery);
    this.published = new Date(delivery.time);
    this.workflowId = delivery.workflow ?? delivery.job;
    this.#link = link;
    this.#delivery = delivery;
  }

  /**
   * Aborts with a MortarMQError whose code is `JOB_CANCELLED`, `LEASE_LOST`, `SHUTDOWN` or
   * `TIMEOUT`.
   *
   * Many SDKs return a partial result when their signal aborts. So with an edition, a step or a
   * handler that has read this signal loses its result after any abort but a cancel, and runs again.
   */
  get signal(): AbortSignal {
    const step = this.#link.workflow?.runningStep;
    if (step) step.hasReadSignal = true;
    else this.#link.onSignalRead?.();
    return step?.signal ?? this.#link.controller.signal; // Node makes it on first use, which is slow
  }

  /**
   * In a subscriber: the id of the event. Unlike `id`, it stays when a dead event is retried, so
   * deduplicate by it. For an event that was published without one, it is `id`.
   */
  get eventId(): string {
    this.#refuseInBatch("eventId", "use the id of each event");
    return this.headers[eventIdHeader] || this.id;
  }

  #refuseInBatch(member: string, advice: string): void {
    if (this.#link.batch) throw invalid(`a batch of events has no job.${member}: ${advice}`);
  }

  get traceparent(): string | undefined {
    return this.headers.traceparent;
  }

  /**
   * Shows up to 1 KiB of JSON in the job's `info()`, while it runs. Call it as often as you like.
   *
   * @param value - For example, `{ done: 3, total: 10 }`. It replaces the last one.
   */
  progress(value: unknown): void {
    this.#refuseInBatch("progress", "use job.log");
    const json = toJSON(value);
    const size = Buffer.byteLength(json);
    if (size > progressBytesMax) {
      throw invalid(
        `the progress has ${size} bytes of JSON, and at most ${progressBytesMax} are allowed`,
      );
    }
    this.#link.report(json);
  }

  /**
   * Adds a value to the job's stream. It resolves at once, unless the broker is far behind. If the
   * step or the attempt runs again, its chunks are taken back. A replay repeats none.
   *
   * In parallel branches, a write outside steps makes the job dead. If writes are not awaited, the
   * run fails once 16 MiB of them wait for the broker.
   *
   * @param chunk - JSON, such as a token of a model. More than 1 MiB throws at once. The limit is
   *   64 KiB before the broker's format version 9, and in a queue without tasks.
   */
  write(chunk: unknown): Promise<void> {
    return this.#link.useWorkflow().write(chunk);
  }

  /**
   * Returns a `write` that belongs to the running step, wherever it is called. Pass it to a callback
   * that runs outside the step, such as that of a shared socket. It drops chunks once the step has
   * ended, and throws only for a chunk that is too large or not JSON.
   */
  writer(): (chunk: unknown) => Promise<void> {
    return this.#link.useWorkflow().writer();
  }

  /**
   * Says what this run has really cost. Call it inside the step that has had the cost. The calls of
   * one run add up, and their sum replaces what the run was charged. A replay reports nothing again.
   * If the broker does not take the report, it only warns.
   *
   * @param cost - A whole number from 0 on, such as the tokens that a model has used.
   */
  reportCost(cost: number): Promise<void> {
    this.#refuseInBatch("reportCost", "use a plain subscriber");
    return this.#link.useWorkflow().reportCost(cost);
  }

  /** Like `console`. Its lines go to the worker's output, and into the queue's history. */
  get log(): JobLog {
    this.#log ??= makeJobLog((level, text) => this.#link.log(level, text));
    return this.#log;
  }

  /** This run is over, and the job waits without a worker. Middleware sees a normal return. */
  get suspended(): boolean {
    return this.#link.workflow?.isSuspended ?? false;
  }

  /**
   * Calls `run` until it has succeeded once, and keeps its value: up to 4 MiB of JSON. Later runs
   * get that at once.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param run - Does the work. It gets a `key` that can serve as an idempotency key.
   */
  step<R>(name: string, run: StepFunction<R>): Promise<Returned<R>>;
  step(name: string, run: StepFunction<unknown>, extra?: unknown): Promise<unknown> {
    return this.#link.useWorkflow().step(name, run, undefined, extra);
  }

  /**
   * Gives a step its own conversion to and from JSON.
   *
   * @param options - `encode` and `decode`, and any other options of a step.
   */
  options<Value, Stored, Decoded>(
    options: StepOptions & StepCodec<Value, Stored, Decoded>,
  ): TypedStep<Value, Decoded>;
  /**
   * Validates the saved value of a step in each run. A checked job is held if it fails validation.
   * With an edition it keeps its defaults, and is also held if a deploy renames a field.
   *
   * @param options - A Standard Schema as `schema`, and any other options of a step.
   */
  options<Input, Output>(
    options: StepOptions & { schema: Schema<Input, Output> },
  ): TypedStep<Input, Output>;
  /**
   * Gives a step options of its own. In any task, its last failure is then a StepFailed.
   *
   * @param options - Such as the step's retries, `timeout`, `atMostOnce`, `numbered` and `metered`.
   */
  options(options?: StepOptions): Pick<Job, "step">;
  options(options: AllStepOptions = {}): Pick<Job, "step"> {
    return {
      step: <R>(name: string, run: StepFunction<R>, extra?: unknown) =>
        this.#link.useWorkflow().step(name, run, options, extra) as Promise<Returned<R>>,
    };
  }

  /**
   * Starts a task as a child job, and does not wait for its end.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param task - The child's task.
   * @param args - The child's arguments.
   * @param options - These replace the task's options for this child.
   */
  start<C extends ChildTask, Name extends string>(
    name: Name,
    task: C,
    args: ArgsOf<C>,
    options: ChildOptions = {},
  ): Promise<Child<ResultOf<C>, Name>> {
    const child = this.#link.useWorkflow().start(name, task, args, options);
    return child as Promise<Child<ResultOf<C>, Name>>;
  }

  /**
   * Runs a task as a child job, and resolves to its result.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param task - The child's task.
   * @param args - The child's arguments.
   * @param options - These replace the task's options for this child.
   */
  call<C extends ChildTask>(
    name: string,
    task: C,
    args: ArgsOf<C>,
    options: ChildOptions = {},
  ): Promise<ResultOf<C>> {
    return this.#link.useWorkflow().call(name, task, args, options) as Promise<ResultOf<C>>;
  }

  /**
   * Runs a child job for each item, and resolves to their outcomes when all have ended.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param task - The children's task.
   * @param items - The arguments of each child, in a fixed order, or a function that lists them.
   * @param options - Those of each child, and also `allowFailures` and `cursor`.
   */
  map<C extends ChildTask, Cursor = never>(
    name: string,
    task: C,
    items: Items<ArgsOf<C>, Cursor>,
    options: MapOptions<ArgsOf<C>, Cursor> & { allowFailures: true },
  ): Promise<Results<ChildOutcome<ResultOf<C>>>>;
  /**
   * Runs a child job for each item, and resolves to their results. If one has failed, a strict task
   * gets ChildFailed when all have ended, and any other is dead.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param task - The children's task.
   * @param items - The arguments of each child, in a fixed order, or a function that lists them.
   * @param options - Those of each child, and also `allowFailures` and `cursor`.
   */
  map<C extends ChildTask, Cursor = never>(
    name: string,
    task: C,
    items: Items<ArgsOf<C>, Cursor>,
    options?: MapOptions<ArgsOf<C>, Cursor> & { allowFailures?: false },
  ): Promise<Results<ResultOf<C>>>;
  map(
    name: string,
    task: ChildTask,
    items: Items,
    options: MapOptions<never> = {},
  ): Promise<Results<unknown>> {
    return this.#link.useWorkflow().map(name, task, items, options as MapOptions);
  }

  /**
   * Waits for up to 400 days, and holds no worker.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow. With
   *   edition 0.9 a loop may repeat it, and the repeats are saved as `name#2` and so on.
   * @param limit - How long to wait, or until when.
   */
  wait(name: string, limit: Duration | Date): Promise<void> {
    return this.#link.useWorkflow().wait(name, limit);
  }

  /**
   * Resolves to the value of the next signal of a name. A signal without a value is true, or null
   * before edition 0.9. A schema gets null in any edition.
   *
   * @param signal - The name under which the signal is sent.
   * @param options - A `timeout`, a `schema` for the value, and a `step` name for a repeated wait.
   */
  waitForSignal<V = unknown>(
    signal: string,
    options?: SignalWaitOptions<V> & { timeout?: undefined },
  ): Promise<V>;
  /**
   * Resolves to the value of the next signal of a name, or to undefined after the timeout.
   *
   * @param signal - The name under which the signal is sent.
   * @param options - A `timeout`, a `schema` for the value, and a `step` name for a repeated wait.
   */
  waitForSignal<V = unknown>(signal: string, options: SignalWaitOptions<V>): Promise<V | undefined>;
  waitForSignal(signal: string, options: SignalWaitOptions = {}): Promise<unknown> {
    return this.#link.useWorkflow().waitForSignal(signal, options);
  }

  /**
   * Shows a subject in a handle's `questions` and in the status of that name, and resolves to the
   * answer. An answer counts only if it arrives while the question is open. If a replay has another
   * subject, the job is held. It needs an edition or `checkReplay`.
   *
   * @param name - Unique within the workflow. A signal of this name answers it too.
   * @param subject - What a person decides about. All open subjects may have 64 KiB of JSON.
   * @param options - A `schema` for an answer other than true or false.
   */
  ask<Answer = boolean>(
    name: string,
    subject: unknown,
    options?: AskOptions<Answer> & { timeout?: undefined },
  ): Promise<Answer>;
  /**
   * Asks a question, and resolves to its answer, or to undefined after the timeout.
   *
   * @param name - Unique within the workflow. The answer is the signal of this name.
   * @param subject - What a person decides about. All open subjects may have 64 KiB of JSON.
   * @param options - A `timeout`, and a `schema` for an answer other than true or false.
   */
  ask<Answer = boolean>(
    name: string,
    subject: unknown,
    options: AskOptions<Answer>,
  ): Promise<Answer | undefined>;
  ask(name: string, subject: unknown, options: AskOptions<unknown> = {}): Promise<unknown> {
    return this.#link.useWorkflow().ask(name, subject, options);
  }

  /**
   * Waits for the first of up to 64 children and signals. The others go on, or stay untaken.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param among - Children from `start`, names of signals, or signals with a schema.
   * @param options - A `timeout` limits the wait.
   */
  first<C extends Contender<Signal>, Signal extends string = string>(
    name: string,
    among: readonly C[],
    options?: { timeout?: undefined },
  ): Promise<Winner<C>>;
  /**
   * Resolves to the first of up to 64 children and signals, or to undefined after the timeout.
   *
   * @param name - Identifies this call in every run, so it must be unique within the workflow.
   * @param among - Children from `start`, names of signals, or signals with a schema.
   * @param options - A `timeout` limits the wait.
   */
  first<C extends Contender<Signal>, Signal extends string = string>(
    name: string,
    among: readonly C[],
    options: FirstOptions,
  ): Promise<Winner<C> | undefined>;
  first(name: string, among: readonly Contender[], options: FirstOptions = {}): Promise<unknown> {
    return this.#link.useWorkflow().first(name, among, options);
  }

  /**
   * Stores up to 64 KiB of JSON for a handle's `status`. A replay never brings back an old value.
   *
   * @param key - The name under which callers read it.
   * @param value - It replaces the last value of that key.
   */
  setStatus(key: string, value: unknown): Promise<void> {
    return this.#link.useWorkflow().setStatus(key, value);
  }

  /**
   * Resolves to the current time, and in a replay to the time that this call had in its first run.
   * Each call is saved as a numbered step, except inside a step. It needs `checkReplay`.
   *
   * @param name - The name of those steps. Give each concurrent branch its own.
   */
  now(name = "now"): Promise<Date> {
    return this.#link.useWorkflow().now(name);
  }

  /**
   * Returns a UUID that is the same in every run until a restart, without a request. Whoever knows
   * the job's id can compute it, so it is no secret. It needs `checkReplay`.
   *
   * @param name - The same name gives the same id, so in a loop add the item's id to it.
   */
  uuid(name: string): string {
    return this.#link.useWorkflow().uuid(name);
  }

  /**
   * Tells new runs from those that had passed this point before the code changed. It is false if
   * the run is replaying when it first gets here, and the answer stays until a restart. It needs
   * `checkReplay`.
   *
   * @param name - Identifies the change. When you remove the call, add it to `retiredPatches`.
   */
  patched(name: string): boolean {
    return this.#link.useWorkflow().patched(name);
  }

  /**
   * Ends this run, and begins the workflow anew without steps, by default with the same arguments.
   * Its id, name, parent, status and untaken signals stay.
   *
   * @param args - The arguments of the new beginning.
   */
  restart(args?: Args): Promise<never> {
    return this.#link.useWorkflow().restart(args) as Promise<never>;
  }
}
