// The types of the arguments and results of a workflow's calls.
import type { AdapterHost } from "../common/adapter.js";
import type { Duration, Time } from "../common/duration.js";
import type { JobOptions, MessageOptions } from "../common/payload.js";
import type { Schema } from "../common/schema.js";

/** A task that a workflow can start as a child. Every Task has this type. */
export interface ChildTask {
  readonly name: string;
  readonly queue: string;
  publish(args: never): Promise<{ result(): Promise<unknown> }>;
}

export type ArgsOf<T extends ChildTask> = Parameters<T["publish"]>[0];
export type ResultOf<T extends ChildTask> = Awaited<
  ReturnType<Awaited<ReturnType<T["publish"]>>["result"]>
>;

/**
 * The function of a step. Its `key` is the same in every run of the step, so it can serve as an
 * idempotency key.
 */
export type StepFunction<R> = (step: { key: string }) => R | PromiseLike<R>;

/** The options of one step. The retry options override those of the job. */
export type StepOptions = Pick<JobOptions, "attempts" | "backoff" | "backoffMax"> & {
  /**
   * After this time the step's attempt fails with the type `Timeout`, and `job.signal` aborts if it
   * was read inside the step. A function that ignores the signal keeps running, and its result is
   * dropped. Use this instead of a `Promise.race` against a timer. The task's timeout still
   * applies.
   */
  timeout?: Duration;
  /**
   * Records the start of the step before it runs, and never retries it. If it fails or is
   * interrupted, it throws a StepFailed, which has `outcomeUnknown`. Only a retry with `fromStep`,
   * or a broker that has lost the record, runs it again.
   */
  atMostOnce?: boolean;
  /**
   * The plain data that the step's function works on, since the library cannot see what a closure
   * captures. A replay holds the job if the step has modified it, or if the items of a loop
   * have moved. Only a digest of up to 64 KiB of data is stored, which ignores the order within a
   * set.
   */
  input?: unknown;
  /** False lets `input` differ in a replay, unless it has moved to another call. */
  compare?: boolean;
  /**
   * Lets a step name repeat: the steps are saved as `model#1`, `model#2` and so on. They must run
   * one after another, so each concurrent branch needs a name of its own. That includes branches
   * that take turns behind a lock. If two of one name overlap, the job is dead.
   */
  numbered?: boolean;
  /**
   * Makes the step wait while the job's key or queue has exceeded its cost budget. The wait
   * occupies no worker and uses no attempt. Set it on steps that call `job.reportCost`.
   */
  metered?: boolean;
};

/**
 * Converts a step's value to and from JSON, for a value such as an instance of an SDK's response
 * class.
 */
export interface StepCodec<Value, Stored, Decoded = Value> {
  /**
   * Returns the plain JSON to save. It must not be async. If it throws, the job is dead.
   *
   * @param value - What the step's function has returned.
   */
  encode(value: Value): Stored;
  /**
   * Converts the saved JSON to the step's result. It is also called in the first run. If it throws,
   * the job is held.
   *
   * @param stored - A copy of the saved JSON.
   */
  decode(stored: Stored): Decoded;
}

/** What `job.options` returns for a step with a codec or a schema. */
export interface TypedStep<Value, Result> {
  /**
   * Like `job.step`.
   *
   * @param name - Identifies this call in every run.
   * @param run - Does the work. It gets a `key` that can serve as an idempotency key.
   */
  step(name: string, run: StepFunction<Value>): Promise<Result>;
}

export type AllStepOptions = StepOptions &
  Partial<StepCodec<unknown, unknown>> & { schema?: Schema };

export interface AskOptions<Answer = boolean> {
  /** How long to wait for an answer, up to 400 days. Default: no limit. */
  timeout?: Duration | Time;
  /** A Standard Schema for the answer. By default the answer must be true or false. */
  schema?: Schema<unknown, Answer>;
}

export interface ChildOptions extends Omit<MessageOptions, "task"> {
  /** The queue for the child, instead of its task's queue. */
  queue?: string;
  /** How long the child must wait before it can start. */
  delay?: Duration;
  /** Sends the chunks that the child writes to this job's stream, instead of to the child's own. */
  parentStream?: boolean;
  /**
   * A replay compares the child's arguments with those of the first run. It holds the job if they
   * have changed, and their task is called in a loop. Set it to false if they differ in
   * every run. Arguments that have moved to another call still hold the job.
   */
  compare?: boolean;
}

export interface MapOptions<Args = unknown, Cursor = unknown> extends ChildOptions {
  /**
   * Returns each child's outcome instead of its result, so that a failed child does not fail the
   * job.
   */
  allowFailures?: boolean;
  /**
   * Returns an item's position in the list, as up to 1 KiB of JSON. After a crash, `items` is
   * called with the last saved position, so that it can resume there.
   */
  cursor?: (item: Args) => Cursor;
}

type List<T> = Iterable<T> | AsyncIterable<T>;

/**
 * The items of a `map`: a list, or a function that returns one. The function is called only while
 * there are still children to start.
 */
export type Items<Args = unknown, Cursor = unknown> =
  List<Args> | ((after: Cursor | undefined) => List<Args> | PromiseLike<List<Args>>);

/** The results of a `map`, in the order of its items. One page of them is in memory at a time. */
export interface Results<T> extends AsyncIterable<T> {
  readonly length: number;
  /**
   * Reads the result of one child.
   *
   * @param index - The position of its item, from 0.
   */
  at(index: number): Promise<T | undefined>;
  /** Reads all results into memory. */
  toArray(): Promise<T[]>;
}

export type ChildOutcome<R> = { index: number; job: string } & (
  { ok: true; state: "done"; result: R } | { ok: false; state: "dead" | "cancelled"; error: string }
);

export interface SignalWaitOptions<V = unknown> {
  /** How long to wait for the signal, up to 400 days. Default: no limit. */
  timeout?: Duration | Time;
  /**
   * The name of this wait, for a signal that is awaited more than once. Default: the signal's name.
   */
  step?: string;
  /** A Standard Schema, which checks the value and gives it a type. */
  schema?: Schema<unknown, V>;
}

/** A child job that has been started. */
export interface Child<Result = unknown, Name extends string = string> {
  readonly name: Name;
  /** Waits for the child to end and returns its result, as `job.call` does. */
  result(): Promise<Result>;
  /** Cancels the child, unless it is already done. */
  cancel(): Promise<void>;
}

/** What `first` can wait for: a child, the name of a signal, or a signal with a schema. */
export type Contender<Signal extends string = string> =
  Child | Signal | { signal: Signal; schema: Schema };

/**
 * The result of `job.first`. `name` identifies the contender that won, and `value` is the child's
 * result or the signal's value.
 */
export type Winner<C extends Contender = Contender> =
  C extends Child<infer Result, infer Name>
    ? { name: Name; value: Result }
    : C extends { signal: infer Name; schema: Schema<unknown, infer Value> }
      ? { name: Name; value: Value }
      : { name: C; value: unknown };

export type FirstOptions = Pick<SignalWaitOptions, "timeout">;

/** The interface through which a Job uses its Workflow. */
export interface Calls {
  readonly adapterHost: AdapterHost;
  readonly isSuspended: boolean;
  readonly allowsLosses: boolean;
  readonly interruption: Error | undefined;
  readonly isResumed: boolean;
  /**
   * Runs or replays a step. `extra` is a stray argument after the function, which is passed on so
   * that it can be reported to users without a type checker.
   */
  step(
    name: string,
    run: StepFunction<unknown>,
    options?: AllStepOptions,
    extra?: unknown,
  ): Promise<unknown>;
  call(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<unknown>;
  map(name: string, task: ChildTask, items: Items, options: MapOptions): Promise<Results<unknown>>;
  wait(name: string, limit: Duration | Time): Promise<void>;
  waitForSignal(signal: string, options: SignalWaitOptions): Promise<unknown>;
  start(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<Child>;
  first(name: string, among: readonly Contender[], options: FirstOptions): Promise<unknown>;
  ask(name: string, subject: unknown, options: AskOptions<unknown>): Promise<unknown>;
  /** The step in which the calling code is running, if any. */
  readonly runningStep: { hasReadSignal?: boolean; signal?: AbortSignal } | undefined;
  setStatus(key: string, value: unknown): Promise<void>;
  write(chunk: unknown): Promise<void>;
  writer(): (chunk: unknown) => Promise<void>;
  reportCost(cost: number): Promise<void>;
  patched(name: string): boolean;
  now(name: string): Promise<Date>;
  uuid(name: string): string;
  /**
   * During a replay, throws Diverged with this problem, so that the job is held. Otherwise
   * it does nothing.
   */
  holdIfReplaying(problem: string, cure?: string): void;
  restart(args: unknown): Promise<unknown>;
  hasBegun(): Promise<boolean>;
  conclude(handler: PromiseSettledResult<unknown>): Promise<unknown>;
}
