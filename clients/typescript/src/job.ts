import { millis, type Duration } from "./duration.js";
import { invalid } from "./errors.js";
import { decodeHeaders, decodeKey, Payload, toJSON, type Priority, type WireContent } from "./payload.js";

/** An item of the answer to a receive. */
export interface Delivery extends WireContent {
  receipt: string;
  job: string;
  attempt: number;
  time: string;
  lease_ms: number;
  max_attempts: number;
  /** A broker of 0.4.0 does not send it. */
  failures?: number;
  suspect?: boolean;
}

/** A job's link to the worker that runs it. */
export interface JobLink {
  readonly queue: string;
  readonly controller: AbortController;
  report(progress: string): void;
}

const progressBytesMax = 1024;

// `attempt` also counts deliveries that were given back, so that guess can be too high, but never too low.
const failuresOf = (delivery: Delivery): number => delivery.failures ?? delivery.attempt - 1;

export const isLastAttempt = (delivery: Delivery): boolean => delivery.max_attempts > 0 && failuresOf(delivery) + 1 >= delivery.max_attempts;

/** Names a job in the log. */
export const labelOf = ({ job, task }: Delivery): string => (task ? `job ${job} of ${task}` : `job ${job}`);

/** What a handler gets. `json()`, `text()` and `bytes()` read its value. */
export class Job<T = unknown> extends Payload<T> {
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
  /** If this attempt fails, the job is a dead letter. */
  readonly isLastAttempt: boolean;
  /** A Buffer only if it is not UTF-8. */
  readonly key: string | Buffer;
  readonly priority: Priority;
  readonly headers: Record<string, string>;
  readonly published: Date;
  readonly #link: JobLink;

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
    this.#link = link;
  }

  /** Aborts with a MortarMQError whose code is `JOB_CANCELLED`, `LEASE_LOST`, `SHUTDOWN` or `TIMEOUT`. */
  get signal(): AbortSignal {
    return this.#link.controller.signal; // Node makes it on first use, which is slow
  }

  get traceparent(): string | undefined {
    return this.headers.traceparent;
  }

  /** Shows up to 1 KiB of JSON in the job's `info()`, while it runs. Call it as often as you like. */
  progress(value: unknown): void {
    const json = toJSON(value);
    const size = Buffer.byteLength(json);
    if (size > progressBytesMax) throw invalid(`the progress has ${size} bytes of JSON, and at most ${progressBytesMax} are allowed`);
    this.#link.report(json);
  }
}

/** Throw it to leave the job to a newer worker. It loses no attempt, until it has been declined for about an hour. */
export class Decline extends Error {
  override name = "Decline";
}

/** Throw it to make the job a dead letter at once. */
export class Reject extends Error {
  override name = "Reject";
}

/** Throw it to run the job again after `delay`, in place of the queue's backoff. It uses up an attempt. */
export class RetryLater extends Error {
  override name = "RetryLater";
  readonly delayMillis: number;

  constructor(delay: Duration, message = "the handler has asked for a retry", options?: { cause?: unknown }) {
    super(message, options);
    this.delayMillis = millis("the delay of RetryLater", delay, 0, "24h");
  }
}
