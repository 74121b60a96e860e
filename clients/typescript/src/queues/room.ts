import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers";
import type { WireError } from "../common/errors.js";

/** A job of a batch. */
export interface Line {
  line: string;
  /** Counts the calls. */
  number: number;
  usesQuota: boolean;
  waitsUntil?: number;
  marks?: string[];
}

const delayReasons = ["delayed_room", "delayed_key_room"];
const reasons = new Set([...delayReasons, "id_room", "name_room", "cancel_room"]);
/** A job waits for as long as the broker would hold it. */
export const roomWaitMillis = 15_000;
const pauseMillis = 250;
/** A try that the timeout cuts off would turn a refusal into an unknown outcome. */
const lastTryMillis = 1000;

/** A broker up to 0.5.0 gives no such reason, and holds the whole batch instead. */
export function lacksRoom(error: WireError): boolean {
  return reasons.has(error.reason ?? "");
}

/** Returns the properties by which a job keeps its order with those that share one. */
function marksOf(job: Line): string[] {
  if (!job.marks) {
    const item = JSON.parse(job.line) as Record<string, string | number | undefined>;
    job.marks = ["key", "name", "id"].filter((f) => item[f]).map((f) => `${f}:${item[f]}`);
    if (item.delay_ms || Date.parse(String(item.at)) > Date.now()) job.marks.push("delayed");
  }
  return job.marks;
}

/**
 * Holds the jobs of a queue that wait for room in a limit of the broker, and those that must stay
 * behind them. All others overtake them.
 */
export class WaitingRoom<Job extends Line> {
  readonly #onDue: () => void;
  readonly #jobs: Job[] = [];
  readonly #refusals = new Map<string, WireError>(); // by mark
  #isDue = false;

  constructor(onDue: () => void) {
    this.#onDue = onDue;
  }

  /** Whether it is time for the next try. */
  get isDue(): boolean {
    return this.#isDue;
  }

  /** Returns the refusal of a waiting job that this one must not overtake. */
  refusalAhead(job: Job): WireError | undefined {
    if (this.#refusals.size === 0) return undefined;
    return marksOf(job)
      .map((mark) => this.#refusals.get(mark))
      .find(Boolean);
  }

  /** Keeps a job, or returns false if its wait is over. */
  add(job: Job, refusal: WireError, millisLeft: number): boolean {
    const now = performance.now();
    job.waitsUntil ??= now + Math.min(roomWaitMillis, millisLeft - lastTryMillis);
    // A job that needs no room goes on when those ahead of it have ended.
    if (now >= job.waitsUntil && job.usesQuota) return false;

    if (this.#jobs.length === 0) {
      setTimeout(() => {
        this.#isDue = true;
        this.#onDue();
      }, pauseMillis);
    }
    this.#jobs.push(job);

    let marks = marksOf(job);
    if (!delayReasons.includes(refusal.reason!)) {
      marks = marks.filter((mark) => mark !== "delayed");
    } else if (refusal.reason === "delayed_room" && marks.includes("delayed")) {
      // Later jobs of its key overtake a delayed one anyway.
      marks = marks.filter((mark) => !mark.startsWith("key:"));
    }
    for (const mark of marks) this.#refusals.set(mark, refusal);
    return true;
  }

  /** Returns all jobs, in their order. */
  takeAll(): Job[] {
    this.#isDue = false;
    this.#refusals.clear();
    return this.#jobs.splice(0).toSorted((a, b) => a.number - b.number);
  }
}
