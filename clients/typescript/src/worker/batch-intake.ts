import { clearTimeout, setTimeout } from "node:timers";
import { performance } from "node:perf_hooks";
import { bundle, failuresOf, isLastAttempt, type Delivery } from "../common/delivery.js";

export interface BatchPlan {
  size: number;
  intervalMillis: number;
}

/** An event is a suspect from this many failures on, if its last lease has expired. */
const suspectFailures = 2;
/** A broker of 0.10.0 does not say that it has cut a response short, which it does at 2 MiB. */
const fullChars = 1 << 20;

/** Makes batches of what a batch subscriber receives, and decides when it rests from receiving. */
export class BatchIntake {
  readonly size: number;
  /** It is false once a broker has rejected the parameter `key_runs`. */
  hasKeyRuns = true;
  readonly #intervalMillis: number;
  readonly #isOrdered: boolean;
  readonly #onRested: () => void;
  #rest: { until: number; timer: NodeJS.Timeout } | undefined;

  constructor({ size, intervalMillis }: BatchPlan, isOrdered: boolean, onRested: () => void) {
    this.size = size;
    this.#intervalMillis = intervalMillis;
    this.#isOrdered = isOrdered;
    this.#onRested = onRested;
  }

  get isResting(): boolean {
    return this.#rest !== undefined;
  }

  /**
   * Returns one batch, or two suspect ones of which only the first may run. If an event kills the
   * whole worker, all leased events lose an attempt. So each further kill halves the batch.
   */
  bundle(events: Delivery[], hasMore: boolean | undefined): Delivery[] {
    const suspects = events.filter(({ suspect }) => suspect);
    if (suspects.length === 0)
      return [{ ...bundle(events), isDrained: this.#isDrained(events, hasMore) }];
    const halvings = Math.max(Math.max(...suspects.map(failuresOf)) - suspectFailures, 0);
    const count = suspects.some(isLastAttempt) ? 1 : Math.ceil(events.length / 2 ** halvings);
    return [events.slice(0, count), events.slice(count)]
      .filter((part) => part.length > 0)
      .map((part) => ({ ...bundle(part), suspect: true }));
  }

  #isDrained(events: Delivery[], hasMore: boolean | undefined): boolean {
    if (hasMore || events.length === this.size) return false;
    if (this.hasKeyRuns) return true;
    // With an order, an older broker sends one event of each key, however many are ready.
    const chars = events.reduce((sum, { value = "" }) => sum + value.length, 0);
    return !this.#isOrdered && chars < fullChars;
  }

  /** Takes the end of a batch, and rests for its pause or the interval. */
  onEnded(isDrained: boolean | undefined, pauseMillis = 0): void {
    let millis = pauseMillis;
    if (isDrained) millis = Math.max(millis, this.#intervalMillis);
    const until = performance.now() + millis;
    if (millis === 0 || until <= (this.#rest?.until ?? 0)) return;
    clearTimeout(this.#rest?.timer);
    const end = () => {
      this.#rest = undefined;
      this.#onRested();
    };
    this.#rest = { until, timer: setTimeout(end, millis).unref() };
  }
}
