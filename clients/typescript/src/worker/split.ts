// Decides which calls a batch gets, and how each of its events ends. It has no I/O and no clock.
import { failuresOf, isLastAttempt, type Delivery } from "../common/delivery.js";
import type { Nack, Outcome } from "./leases.js";

/** From this many strikes on, a random event is tried alone. One more is an outage. */
const strikesToProbe = 2;
const pauseMillisMin = 1000;
const pauseMillisMax = 30_000;
/** It keeps a run of bad events from stalling small batches for longer than large ones. */
const pauseMillisPerEvent = 300;

const release: Nack = { release: true };

/** What one worker remembers of a subscriber's earlier batches. */
export class Streak {
  /** Both count from the last success. */
  strikes = 0;
  pauses = 0;
  hasEverSucceeded = false;
}

/**
 * Splits a batch whose call has failed, until each error belongs to one event. A *strike* is the
 * failure of a call with a single event, unless the handler has rejected, declined or postponed it.
 *
 * 1. An event loses its last attempt only in a call of its own, or by its own `fail`.
 * 2. With an order, the events behind an unacknowledged one of their key are released.
 * 3. Three strikes without any success are an outage, which fails the rest without calls.
 */
export class Split {
  /** By event: null to acknowledge it, and undefined while it is undecided. */
  readonly ends: (Nack | null | undefined)[];
  /** How long the worker receives nothing after this batch. */
  pauseMillis = 0;
  isOutage = false;
  /** How many events an outage or a RetryLater has failed without a call of their own. */
  failedTogether = 0;
  readonly #events: Delivery[];
  readonly #isDrained: boolean;
  readonly #isOrdered: boolean;
  readonly #streak: Streak;
  readonly #random: () => number;
  /** The indexes of the events of each further call. They may have been decided since. */
  #parts: number[][];
  #running: number[] = [];
  #hasSucceeded = false;

  constructor(
    { events = [], isDrained = false }: Delivery,
    isOrdered: boolean,
    streak: Streak,
    random: () => number,
  ) {
    this.ends = events.map(() => undefined);
    this.#events = events;
    this.#isDrained = isDrained;
    this.#isOrdered = isOrdered;
    this.#streak = streak;
    this.#random = random;
    this.#parts = [events.map((_, index) => index)];
  }

  /** Returns the events of the next call, or undefined when all are decided. */
  next(): Delivery[] | undefined {
    while (this.#parts.length > 0) {
      this.#running = this.#undecided(this.#parts.shift()!);
      if (this.#running.length > 0) return this.#running.map((index) => this.#events[index]!);
    }
    return undefined;
  }

  /** Takes the outcome of the call that `next` has returned. */
  report({ nack, uncalled = [], failed = [] }: Outcome): void {
    const running = this.#running;
    for (const [at, end] of uncalled) this.#decide(running[at]!, end);
    const called = this.#undecided(running);
    if (!nack) {
      for (const [at, end] of failed) this.#decide(running[at]!, end);
      this.#onReturn(this.#undecided(called));
    } else if (nack.release) {
      this.releaseRest(nack);
    } else if (nack.delay) {
      if (called.length === 1) this.#decide(called[0]!, nack);
      this.#failRest(nack);
    } else if (called.length > 1) {
      const half = called.length >> 1;
      this.#parts.unshift(called.slice(0, half), called.slice(half));
      this.#probe();
    } else if (called.length === 1) {
      this.#decide(called[0]!, nack);
      if (!nack.reject && !nack.decline) this.#onStrike(this.#events[called[0]!]!, nack);
      this.#probe();
    }
  }

  /** Gives back the undecided events, as at a stop. */
  releaseRest(nack = release): void {
    for (const index of this.ends.keys()) this.#decide(index, nack);
  }

  #undecided(indexes: number[]): number[] {
    return indexes.filter((index) => this.ends[index] === undefined);
  }

  #decide(index: number, end: Nack | null): void {
    if (this.ends[index] !== undefined) return;
    this.ends[index] = end;
    if (end) this.#releaseBehind(index);
  }

  /** It also replaces the failure of a later event, which must not die before its turn. */
  #releaseBehind(index: number): void {
    const { key } = this.#events[index]!;
    if (!this.#isOrdered || !key) return;
    for (let later = index + 1; later < this.#events.length; later++) {
      if (this.#events[later]!.key === key) this.ends[later] = release;
    }
  }

  #onReturn(done: number[]): void {
    if (done.length === 0) return;
    for (const index of done) this.ends[index] = null;
    this.#hasSucceeded = true;
    this.pauseMillis = 0;
    this.#streak.strikes = 0;
    this.#streak.pauses = 0;
    this.#streak.hasEverSucceeded = true;
  }

  #onStrike(event: Delivery, nack: Nack): void {
    // An event that has failed before may well be bad, so it counts only if nothing else is known.
    const isFresh = failuresOf(event) === 0;
    if (isFresh || !this.#streak.hasEverSucceeded) this.#streak.strikes++;
    if (this.#streak.strikes <= strikesToProbe || this.#hasSucceeded || this.isOutage) return;
    this.isOutage = true;
    this.#failRest(nack);
    if (!isFresh) {
      // Retries come due one by one. A short pause gathers them, and nothing else is waiting.
      if (this.#isDrained) this.pauseMillis = pauseMillisMin;
      return;
    }
    const fresh = this.#events.filter((each) => failuresOf(each) === 0).length;
    const limit = Math.min(Math.max(fresh * pauseMillisPerEvent, pauseMillisMin), pauseMillisMax);
    this.pauseMillis = Math.min(pauseMillisMin * 2 ** this.#streak.pauses++, limit);
  }

  #failRest(nack: Nack): void {
    this.#parts = [];
    for (const [index, event] of this.#events.entries()) {
      if (this.ends[index] !== undefined) continue;
      if (isLastAttempt(event)) {
        this.#parts.push([index]);
        this.#releaseBehind(index);
      } else {
        this.#decide(index, nack);
        this.failedTogether++;
      }
    }
  }

  /** Bad events often come in a row, so a random one tells better whether the sink is down. */
  #probe(): void {
    if (this.#streak.strikes < strikesToProbe || this.#hasSucceeded || this.isOutage) return;
    const keys = new Set<string>();
    const candidates = this.#undecided([...this.ends.keys()]).filter((index) => {
      const { key } = this.#events[index]!;
      return !this.#isOrdered || !key || (!keys.has(key) && keys.add(key));
    });
    const failures = candidates.map((index) => failuresOf(this.#events[index]!));
    const fewest = Math.min(...failures);
    const freshest = candidates.filter((_, at) => failures[at] === fewest);
    const drawn = freshest[Math.floor(this.#random() * freshest.length)];
    if (drawn !== undefined) this.#parts.unshift([drawn]);
  }
}
