// What a handler gives to the calls of a workflow, and gets from them.
import type { Duration } from "../common/duration.js";
import type { MessageOptions } from "../common/payload.js";
import type { Schema } from "../common/schema.js";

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

export interface ChildOptions extends Omit<MessageOptions, "task"> {
  /** In place of the task's queue. */
  queue?: string;
  delay?: Duration;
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
  at(index: number): Promise<T | undefined>;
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

/** What a Job needs of its Workflow. */
export interface Calls {
  readonly isSuspended: boolean;
  step(name: string, run: StepFunction<unknown>): Promise<unknown>;
  call(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<unknown>;
  map(name: string, task: ChildTask, items: Items, options: MapOptions): Promise<Results<unknown>>;
  wait(name: string, limit: Duration | Date): Promise<void>;
  waitForSignal(signal: string, options: SignalWaitOptions): Promise<unknown>;
  hasBegun(): Promise<boolean>;
  conclude(handler: PromiseSettledResult<unknown>): Promise<unknown>;
}
