import { millis, type Duration } from "./duration.js";
import { decodeHeaders, decodeKey, Payload, type Priority, type WireContent } from "./payload.js";

/** An item of the answer to a receive. */
export interface Delivery extends WireContent {
  receipt: string;
  job: string;
  attempt: number;
  time: string;
  lease_ms: number;
  max_attempts: number;
  suspect?: boolean;
}

/** What a handler gets. `json()`, `text()` and `bytes()` read its value. */
export class Job<T = unknown> extends Payload<T> {
  readonly id: string;
  /** Counts the deliveries from 1, also those that were given back. */
  readonly attempt: number;
  /** The failed attempts that make a dead letter, or 0 for no limit. */
  readonly maxAttempts: number;
  /** A Buffer only if it is not UTF-8. */
  readonly key: string | Buffer;
  readonly priority: Priority;
  readonly headers: Record<string, string>;
  readonly published: Date;
  readonly #controller: AbortController;

  constructor(delivery: Delivery, controller: AbortController) {
    super(delivery.value, delivery.value_encoding);
    this.id = delivery.job;
    this.attempt = delivery.attempt;
    this.maxAttempts = delivery.max_attempts;
    this.key = decodeKey(delivery);
    this.priority = delivery.priority ?? "normal";
    this.headers = decodeHeaders(delivery);
    this.published = new Date(delivery.time);
    this.#controller = controller;
  }

  /** Aborts with a MortarMQError whose code is `JOB_CANCELLED`, `LEASE_LOST` or `SHUTDOWN`. */
  get signal(): AbortSignal {
    return this.#controller.signal; // Node makes it on first use, which is slow
  }

  get traceparent(): string | undefined {
    return this.headers.traceparent;
  }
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
