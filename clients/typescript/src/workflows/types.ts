// What a handler gives to the calls of a workflow, and gets from them.
import type { AdapterHost } from "../common/adapter.js";
import type { Duration } from "../common/duration.js";
import type { JobOptions, MessageOptions } from "../common/payload.js";
import type { Schema } from "../common/schema.js";
import type { Sending } from "../common/sender.js";

/** Any Task. */
export interface ChildTask {
  readonly name: string;
  readonly queue: string;
  publish(args: never): Promise<{ result(): Promise<unknown> }>;
}

export type ArgsOf<T extends ChildTask> = Parameters<T["publish"]>[0];
export type ResultOf<T extends ChildTask> = Awaited<
  ReturnType<Awaited<ReturnType<T["publish"]>>["result"]>
>;

/** `key` is the same in every run of this step, so it can serve as an idempotency key. */
export type StepFunction<R> = (step: { key: string }) => R | PromiseLike<R>;

/** These replace the job's options for one step. */
export type StepOptions = Pick<JobOptions, "attempts" | "backoff" | "backoffMax"> & {
  /**
   * After this time the attempt of the step fails with the type `Timeout`, and `job.signal` aborts
   * if it was read inside the step. A function that ignores the signal keeps running, and its result
   * is dropped. Use this in place of a `Promise.race` against a timer. The task's timeout still applies.
   */
  timeout?: Duration;
  /**
   * Records the start of the step before it runs, and never retries it. If it fails or is
   * interrupted, it throws a StepFailed, which has `outcomeUnknown`. Only a retry with `fromStep`,
   * or a broker that has lost the record, runs it again. It needs an edition or `checkReplay`.
   */
  atMostOnce?: boolean;
  /**
   * The plain data that the step's function works on. With an edition, a replay warns if it has
   * changed, and holds the job if the items of a loop have moved. Only a digest is stored.
   */
  input?: unknown;
  /** False turns off the comparison of `input`. */
  compare?: boolean;
  /**
   * Lets a name repeat: the steps are saved as `model#1`, `model#2` and so on. They must run one
   * after another, so each branch needs a name of its own.
   */
  numbered?: boolean;
  /**
   * The step waits while the job's key or queue is in debt, without a worker or a lost attempt. Set
   * it on steps that call `job.reportCost`. It needs a broker with format version 9.
   */
  metered?: boolean;
};

/** Saves a value that is not plain JSON, such as the response class of an SDK. */
export interface StepCodec<Value, Stored, Decoded = Value> {
  /**
   * Returns the plain JSON to save. It must not be async. If it throws, the job is dead.
   *
   * @param value - What the step's function has returned.
   */
  encode(value: Value): Stored;
  /**
   * Returns the step's result, in the first run too. If it throws, a checked job is held.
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
  /** Up to 400 days. Default: none. */
  timeout?: Duration | Date;
  /** A Standard Schema for the answer. By default the answer must be true or false. */
  schema?: Schema<unknown, Answer>;
}

export interface ChildOptions extends Omit<MessageOptions, "task"> {
  /** In place of the task's queue. */
  queue?: string;
  /** The child starts no sooner than this. */
  delay?: Duration;
  /** The child's `write` goes to this job's stream, and not to its own. */
  parentStream?: boolean;
  /** False keeps an edition from comparing the child's arguments in a replay. */
  compare?: boolean;
}

export interface MapOptions<Args = unknown, Cursor = unknown> extends ChildOptions {
  /** The handler gets each child's outcome, and does not die if one has failed. */
  allowFailures?: boolean;
  /**
   * Returns an item's position, as up to 1 KiB of JSON. After a crash, `items` is called with the
   * last one.
   */
  cursor?: (item: Args) => Cursor;
}

type List<T> = Iterable<T> | AsyncIterable<T>;

/** A function is called only while children are still to be started. */
export type Items<Args = unknown, Cursor = unknown> =
  List<Args> | ((after: Cursor | undefined) => List<Args> | PromiseLike<List<Args>>);

/** In the order of the items. One page is in memory at a time. */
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
  /** Up to 400 days. Default: none. */
  timeout?: Duration | Date;
  /** The name of this wait, for a signal that is awaited more than once. Default: the signal's. */
  step?: string;
  /** A Standard Schema, which checks the value and gives it a type. */
  schema?: Schema<unknown, V>;
}

/** A child job that has been started. */
export interface Child<Result = unknown, Name extends string = string> {
  readonly name: Name;
  /** Waits for its end, as `call` does. */
  result(): Promise<Result>;
  /** Ends it, unless it is done. */
  cancel(): Promise<void>;
}

/** What `first` can wait for: a child, the name of a signal, or a signal with a schema. */
export type Contender<Signal extends string = string> =
  Child | Signal | { signal: Signal; schema: Schema };

/** `name` tells which it is. `value` is a child's result or a signal's value. */
export type Winner<C extends Contender = Contender> =
  C extends Child<infer Result, infer Name>
    ? { name: Name; value: Result }
    : C extends { signal: infer Name; schema: Schema<unknown, infer Value> }
      ? { name: Name; value: Value }
      : { name: C; value: unknown };

export type FirstOptions = Pick<SignalWaitOptions, "timeout">;

/** What a Job needs of its Workflow. */
export interface Calls {
  readonly adapterHost: AdapterHost;
  readonly isSuspended: boolean;
  readonly interruption: Error | undefined;
  checkSending(what: Sending): void;
  /** `extra` is an argument after the function, which only a type checker would refuse. */
  step(
    name: string,
    run: StepFunction<unknown>,
    options?: AllStepOptions,
    extra?: unknown,
  ): Promise<unknown>;
  call(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<unknown>;
  map(name: string, task: ChildTask, items: Items, options: MapOptions): Promise<Results<unknown>>;
  wait(name: string, limit: Duration | Date): Promise<void>;
  waitForSignal(signal: string, options: SignalWaitOptions): Promise<unknown>;
  start(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<Child>;
  first(name: string, among: readonly Contender[], options: FirstOptions): Promise<unknown>;
  ask(name: string, subject: unknown, options: AskOptions<unknown>): Promise<unknown>;
  /** The step that the caller is inside. */
  readonly runningStep: { hasReadSignal?: boolean; signal?: AbortSignal } | undefined;
  setStatus(key: string, value: unknown): Promise<void>;
  write(chunk: unknown): Promise<void>;
  writer(): (chunk: unknown) => Promise<void>;
  reportCost(cost: number): Promise<void>;
  patched(name: string): boolean;
  now(name: string): Promise<Date>;
  uuid(name: string): string;
  /** Throws if the problem keeps a checked run from its place. */
  holdIfReplaying(problem: string, cure?: string): void;
  restart(args: unknown): Promise<unknown>;
  hasBegun(): Promise<boolean>;
  conclude(handler: PromiseSettledResult<unknown>): Promise<unknown>;
}
