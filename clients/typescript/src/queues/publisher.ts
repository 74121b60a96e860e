import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { millis, type Duration } from "../common/duration.js";
import {
  fromWire,
  invalid,
  InvalidError,
  unavailable,
  UnavailableError,
  type WireError,
} from "../common/errors.js";
import { encodeMessage, jobOptions, toJSON, type MessageOptions } from "../common/payload.js";
import { tryMillisMin, type Outcomes, type Transport } from "../transport/transport.js";
import { lacksRoom, roomWaitMillis, WaitingRoom, type Line } from "./room.js";

export interface PublishOptions extends MessageOptions {
  /** The job starts no sooner than this, up to 400 days. A negative number means now. */
  delay?: Duration;
  /** The same as a time, by the broker's clock. */
  at?: Date;
  /** If a job with this name has not started, the publish returns that one. */
  name?: string;
  /** Cancels that job instead, and stores this one. */
  replace?: boolean;
  /** If a job with this name has not ended, the publish returns that one, or cancels it first. */
  ifRunning?: "join" | "cancel";
  /** A second publish with this id is not stored within the queue's `dedup_window_ms`. */
  id?: string;
  /** The W3C trace context, which the handler gets as `job.traceparent`. */
  traceparent?: string;
}

interface Stored {
  job?: string;
  deduplicated: boolean;
}

interface Entry extends Line {
  since: number;
  outcomeUnknown: boolean;
  resolve(stored: Stored): void;
  reject(error: unknown): void;
}

export const publishOptions = {
  key: 1,
  priority: 1,
  headers: 1,
  delay: 1,
  at: 1,
  name: 1,
  replace: 1,
  ifRunning: 1,
  id: 1,
  traceparent: 1,
  task: 1,
  ...jobOptions,
} as const;
const batchMessagesMax = 1000;
const batchCharsMax = 1 << 20;

/** The publishes of the process that have no answer yet. */
let unanswered = 0;

/** A program that ends by itself waits for them, but process.exit cannot. */
function warnAtExit(): void {
  console.warn(
    `mortarmq: the process exits before ${unanswered} publishes are confirmed, ` +
      `so their jobs may be lost: await them first`,
  );
}

function countAnswer(): void {
  if (--unanswered === 0) process.off("exit", warnAtExit);
}

/** A computed delay, such as `due - Date.now()`, may be negative. */
export const isPast = (delay: unknown): boolean => typeof delay === "number" && delay < 0;

/** Is called when a publish has its place in the order. `stored` settles with the broker's answer. */
export type OnQueued = (chars: number, stored: Promise<unknown>) => void;

/** Returns a job as an item of a batch. */
export function toItem(value: unknown, options: PublishOptions): Record<string, unknown> {
  const { delay, at, name, replace, id, traceparent } = options;
  if (at !== undefined && !Number.isFinite(at.getTime?.())) {
    throw invalid("at must be a valid Date");
  }
  const item = encodeMessage(
    value,
    traceparent ? { ...options, headers: { ...options.headers, traceparent } } : options,
  );
  // Fields that are undefined cost time too, here and in JSON.stringify.
  if (delay !== undefined) item.delay_ms = isPast(delay) ? 0 : millis("delay", delay, 0, "400d");
  if (at !== undefined) item.at = at;
  if (name !== undefined) item.name = name;
  if (replace !== undefined) item.replace = replace;
  if (options.ifRunning !== undefined) item.if_running = options.ifRunning;
  if (id) item.id = id;
  return item;
}

/**
 * Sends the publishes of one queue. One batch is under way at a time, so jobs
 * are stored in the order of the calls, and later calls gather meanwhile.
 * Only a job that waits for room is overtaken.
 */
export class Publisher {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #idPrefix = randomUUID();
  readonly #room = new WaitingRoom<Entry>(() => this.#start());
  #count = 0;
  #waiting: Entry[] = [];
  #sending = false;
  // A publish does not time out behind others that the broker is storing.
  #lastProgress = 0;

  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  /** Takes over an item of toItem. Its timeout begins at `since`. */
  publish(
    item: Record<string, unknown>,
    onQueued?: OnQueued,
    since = performance.now(),
  ): Promise<Stored> {
    const { delay_ms: delay, at, name, id } = item;
    const number = this.#count++;
    // Either makes a retry safe. A retry_id needs no quota, but is kept for only 2 minutes.
    const field = id || this.#transport.timeoutMillis > 90_000 ? "id" : "retry_id";
    item[field] = id || `${this.#idPrefix}.${number}`;
    const line = toJSON(item);
    const usesQuota =
      field === "id" || delay !== undefined || at !== undefined || name !== undefined;

    if (unanswered++ === 0) process.on("exit", warnAtExit);
    const answer = new Promise<Stored>((resolve, reject) => {
      this.#waiting.push({
        line,
        number,
        usesQuota,
        since,
        outcomeUnknown: false,
        resolve(stored) {
          countAnswer();
          resolve(stored);
        },
        reject(error) {
          countAnswer();
          reject(error);
        },
      });
      this.#start();
    });
    onQueued?.(line.length, answer);
    return answer;
  }

  #start(): void {
    if (!this.#sending) void this.#sendAll();
  }

  async #sendAll(): Promise<void> {
    this.#sending = true;
    await nextTurn();
    while (this.#waiting.length > 0 || this.#room.isDue) {
      if (this.#room.isDue) this.#waiting = [...this.#room.takeAll(), ...this.#waiting];
      let count = 1;
      let chars = this.#waiting[0]!.line.length;
      for (; count < Math.min(this.#waiting.length, batchMessagesMax); count++) {
        chars += this.#waiting[count]!.line.length;
        if (chars > batchCharsMax) break;
      }
      await this.#send(this.#waiting.splice(0, count));
      // Callers that were just answered get a turn to publish again.
      await nextTurn();
    }
    this.#sending = false;
  }

  #timeLeft(entry: Entry): number {
    // The retries of a publish that may be stored must not outlast its id.
    if (!entry.outcomeUnknown) entry.since = Math.max(entry.since, this.#lastProgress);
    return entry.since + this.#transport.timeoutMillis - performance.now();
  }

  /** Settles every entry of the batch, or leaves it in the waiting room. */
  async #send(batch: Entry[]): Promise<void> {
    batch = batch.filter((entry) => {
      const refusal = this.#room.refusalAhead(entry);
      if (refusal) this.#hold(entry, refusal);
      return !refusal;
    });
    while (batch.length > 0) {
      const body = batch.map((entry) => entry.line).join("\n");
      const timeoutMillis = Math.max(this.#timeLeft(batch[0]!), 1000);
      let answer: Outcomes<Stored>;
      let mayBeStored = batch.some((entry) => entry.outcomeUnknown);
      try {
        answer = await this.#transport.withQueue(this.#path, () =>
          this.#transport.call("POST", `${this.#path}/batch`, {
            expect: batch.length,
            body,
            timeoutMillis,
            onUnknown: () => (mayBeStored = true),
          }),
        );
      } catch (error) {
        if (mayBeStored && error instanceof Error) rejectedRetries.add(error);
        if (error instanceof InvalidError && batch.length > 1) {
          // The batch is too large for a proxy, or one malformed message refuses all. Only its own
          // caller is to fail.
          await this.#send(batch.slice(0, batch.length >> 1));
          return this.#send(batch.slice(batch.length >> 1));
        }
        batch = batch.filter((entry) => this.#retries(entry, error));
        this.#expireWaiting(error);
        continue;
      }

      const answeredAt = performance.now();
      let behindQuota = false;
      batch = batch.filter((entry, i) => {
        const item = answer.items[i]!;
        if (item.error && lacksRoom(item.error)) {
          this.#hold(entry, item.error);
          return false;
        }
        // Up to broker 0.5.0, a job that a quota refuses also fails those behind it.
        if (item.error?.name === "QUOTA_EXCEEDED") {
          behindQuota ||= entry.usesQuota;
          if (behindQuota && !entry.usesQuota) return true;
        }
        if (item.error) return this.#retries(entry, fromWire(item.error));
        this.#lastProgress = answeredAt;
        entry.resolve(item);
        return false;
      });
      if (batch.length > 0) await sleep(200);
    }
  }

  /** Lets an entry wait for room, or rejects it if it has waited enough. */
  #hold(entry: Entry, refusal: WireError): void {
    if (this.#room.add(entry, refusal, this.#timeLeft(entry))) return;
    // After a short timeout, the full wait might have found room.
    if (entry.outcomeUnknown || this.#transport.timeoutMillis <= roomWaitMillis) {
      const error = new UnavailableError("BACKPRESSURE", refusal.message, 503);
      entry.reject(unavailable(error, entry.outcomeUnknown));
    } else {
      entry.reject(fromWire(refusal));
    }
  }

  /** Reports whether a failed entry is sent again. Otherwise it rejects it. */
  #retries(entry: Entry, error: unknown): boolean {
    if (!(error instanceof UnavailableError)) {
      entry.reject(error);
      return false;
    }
    const timeLeft = this.#timeLeft(entry);
    entry.outcomeUnknown ||= error.outcomeUnknown;
    if (timeLeft > tryMillisMin) return true;
    entry.reject(unavailable(error, entry.outcomeUnknown));
    return false;
  }

  /** Fails the unsent entries whose time is up, so that an outage piles up none. */
  #expireWaiting(error: unknown): void {
    if (!(error instanceof UnavailableError)) return;
    const unsent = unavailable(error, false);
    this.#waiting = this.#waiting.filter((entry) => this.#retries(entry, unsent));
  }
}

/** The errors of requests whose earlier try has lost its response. */
const rejectedRetries = new WeakSet<object>();

/** Reports whether a publish that has failed with this error may be stored all the same. */
export function mayBeStoredDespite(error: unknown): boolean {
  if (error instanceof UnavailableError) return error.outcomeUnknown;
  // The rejection of a retry, as for an expired token, says nothing about earlier tries.
  return error instanceof Error && rejectedRetries.has(error);
}
