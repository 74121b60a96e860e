import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import type { Delivery } from "../common/delivery.js";

/** The two ways in which a job leaves WorkAhead. */
export interface Exits {
  start(deliveries: Delivery[]): void;
  release(deliveries: Delivery[]): void;
}

// Each slot holds the work of this many round trips, within the two limits below.
const roundTrips = 3;
const workMillisMin = 10;
const workMillisMax = 20;
const holdMillisMax = 30;
// A longer job counts as this long, so that the window soon opens again after a single one.
const jobMillisMax = 100;
const jobsMax = 256;
const charsMax = 4 << 20;
// The weight that the past keeps in a moving average, with each answer of the broker.
const decay = 0.75;

/**
 * Holds jobs that have no free slot yet, and decides how many to ask for. It lives with the leases,
 * so neither a crash of the handlers' process nor a blocked event loop reaches these jobs.
 *
 * 1. It holds only jobs that the broker has marked, and only while all slots are busy.
 * 2. A job starts or goes back within `holdMillisMax`.
 * 3. The window grows only when a job ends, and at most doubles with each answer.
 */
export class WorkAhead {
  /** The number of jobs to hold. */
  window = 0;
  readonly #slots: number;
  readonly #exits: Exits;
  readonly #held: { delivery: Delivery; since: number }[] = [];
  /** By receipt, for the jobs in the slots. The oldest comes first. */
  readonly #startedAt = new Map<string, number>();
  /** The recent jobs, and their total time in the slots. */
  readonly #recent = { jobs: 0, millis: 0 };
  #roundTripMillis = 0;
  #windowMax = 0;
  /** The last answer had more jobs than free slots, so the queue probably has further ones. */
  #hasBacklog = false;
  /** No job has ended since the held ones went back. */
  #isStalled = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(slots: number, exits: Exits) {
    this.#slots = slots;
    this.#exits = exits;
  }

  get held(): number {
    return this.#held.length;
  }

  /** Returns how many jobs to ask for beyond the free slots. */
  wanted(freeSlots: number): number {
    // Without a free slot, only a whole batch is worth a request.
    const isDue = freeSlots > 0 || (this.#hasBacklog && this.held <= this.window / 2);
    return isDue ? Math.max(this.window - this.held, 0) : 0;
  }

  /** Takes the duration of a receive that has not waited for jobs. */
  onRoundTrip(millis: number): void {
    // An outage must not widen the window for long.
    const sample = Math.min(millis, workMillisMax);
    this.#roundTripMillis = decay * this.#roundTripMillis + (1 - decay) * sample;
  }

  /** Takes the answer to a receive that was sent with `freeSlots`. */
  onAnswer(deliveries: Delivery[], freeSlots: number): void {
    this.#hasBacklog = deliveries.length > freeSlots;
    if (deliveries.length === 0) return;
    this.#recent.jobs *= decay;
    this.#recent.millis *= decay;
    if (!deliveries.at(-1)!.may_wait) return this.stopAsking();
    const largest = Math.max(...deliveries.map(({ value }) => value?.length ?? 0));
    const doubled = Math.max(2 * this.window, 1);
    this.#windowMax = Math.min(doubled, jobsMax, Math.floor(charsMax / largest));
    this.window = Math.min(this.window, this.#windowMax);
  }

  /** Closes the window until the broker marks a job again. */
  stopAsking(): void {
    this.window = 0;
    this.#windowMax = 0;
  }

  /** Starts, holds or releases each of these jobs. */
  add(deliveries: Delivery[]): void {
    const now = performance.now();
    const unmarked: Delivery[] = [];
    for (const delivery of deliveries) {
      if (delivery.may_wait) this.#held.push({ delivery, since: now });
      else unmarked.push(delivery);
    }
    const first = unmarked.splice(0, this.#slots - this.#startedAt.size);
    this.#fillSlots(now, first);
    if (unmarked.length > 0) this.#exits.release(unmarked);
    if (this.#isStalled) this.releaseAll();
    else this.#watch();
  }

  /** Gives the slots of jobs that have ended to held ones. */
  onEnded(ended: { receipt: string }[]): void {
    const now = performance.now();
    for (const { receipt } of ended) {
      this.#recent.jobs++;
      this.#recent.millis += Math.min(now - this.#startedAt.get(receipt)!, jobMillisMax);
      this.#startedAt.delete(receipt);
    }
    this.#isStalled = false;
    this.window = Math.min(this.#fittingWindow(now), this.#windowMax);
    // After a pause of this process the timer may not have run yet, and the leases may be lost.
    if (this.#millisLeft(now) <= 0) this.releaseAll();
    else this.#fillSlots(now, []);
  }

  /** Releases a job if it is held. */
  release(receipt: string): void {
    const at = this.#held.findIndex(({ delivery }) => delivery.receipt === receipt);
    if (at >= 0) this.#exits.release(this.#take(at, 1));
  }

  /** Releases the held jobs, and holds no others until a job has ended. */
  releaseAll(): void {
    this.stopAsking();
    this.#isStalled = true;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.held > 0) this.#exits.release(this.#take(0, this.held));
  }

  #fillSlots(now: number, first: Delivery[]): void {
    const freeSlots = this.#slots - this.#startedAt.size - first.length;
    const deliveries = first.concat(this.#take(0, freeSlots));
    for (const { receipt } of deliveries) this.#startedAt.set(receipt, now);
    if (deliveries.length > 0) this.#exits.start(deliveries);
  }

  #take(from: number, count: number): Delivery[] {
    return this.#held.splice(from, count).map(({ delivery }) => delivery);
  }

  #fittingWindow(now: number): number {
    // A slot with a long job takes none of the held ones, and the average does not show it yet.
    let slots = this.#slots;
    for (const since of this.#startedAt.values()) {
      if (now - since < workMillisMax) break;
      slots--;
    }
    const wantedMillis = roundTrips * this.#roundTripMillis;
    const workMillis = Math.min(Math.max(wantedMillis, workMillisMin), workMillisMax);
    const jobMillis = this.#recent.millis / this.#recent.jobs;
    return slots * Math.floor(workMillis / jobMillis);
  }

  #millisLeft(now: number): number {
    return (this.#held[0]?.since ?? Infinity) + holdMillisMax - now;
  }

  /** One timer serves many batches: when it fires, it looks at the job that is oldest by then. */
  #watch(): void {
    if (this.#timer || this.held === 0) return;
    const left = this.#millisLeft(performance.now());
    if (left <= 0) return this.releaseAll();
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#watch();
    }, Math.ceil(left));
  }
}
