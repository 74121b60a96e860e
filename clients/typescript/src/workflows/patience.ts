import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { Search } from "./search.js";

/** What a task says about the replays of its jobs. */
export interface ReplayOptions {
  isChecked: boolean;
  retiredPatches: readonly string[];
  timeoutMillis?: number;
  /** Of the app. */
  version?: string;
  /** By its description: how long a run has waited at a stall in vain, and until when that holds. */
  stalls: Map<string, { millis: number; until: number }>;
}

/**
 * Slow code in a race or beside a semaphore can defeat any one way to replay, so each offer of a
 * held job takes the next. They return a saved call at once, after the time that it took at first,
 * or even if earlier calls are still missing. A search then corrects that last timing.
 */
const schedules = ["eager", "recorded", "hasty"] as const;

const firstMillis = 1000;
const millisWithoutTimeout = 64_000;
const stallsMax = 1024;
/** So many times its length, a wait in vain spares others theirs. */
const sparedFactor = 10;

export const scheduleCount = schedules.length;

/**
 * How long one run waits for its branches. One that is in slow code looks like one that a deploy
 * has removed.
 */
export class Patience {
  readonly schedule: (typeof schedules)[number];
  readonly search: Search | undefined;
  /** Earlier offers have tried each schedule. */
  readonly hasTriedAll: boolean;
  readonly #place: string;
  readonly #stalls: ReplayOptions["stalls"];
  readonly #millis: number;
  /** The run must not lose an attempt by timing out. */
  readonly #deadline: number;
  #interrupt: (() => void) | undefined;

  /** `search` is that of the last run, if this one is in the same offer. */
  constructor(options: ReplayOptions, holds: number, place: string, search: Search | undefined) {
    const { timeoutMillis, stalls } = options;
    this.#place = place;
    this.schedule = schedules[holds % schedules.length]!;
    this.hasTriedAll = holds >= schedules.length;
    this.#stalls = stalls;
    this.#millis = Math.min(firstMillis * 2 ** holds, timeoutMillis ?? millisWithoutTimeout);
    this.#deadline = performance.now() + 0.9 * (timeoutMillis ?? Infinity);
    const maySearch = this.schedule === "hasty" && !this.#isKnown(`hasty ${place}`);
    this.search = search ?? (maySearch ? new Search(this.#millis) : undefined);
  }

  /**
   * Reports whether a branch has moved in time. Ten thousand jobs may stall in the same way, and
   * must not each keep a slot for that. A run that goes on in any case keeps time for its steps.
   */
  async wait(stall: string, goesOn: boolean, signal: AbortSignal | undefined): Promise<boolean> {
    // A search learns from the new calls that come late.
    if (this.search)
      return this.sleep(Math.min(this.search.restMillis, this.longest(goesOn)), signal);
    if (this.#isKnown(stall)) return false;
    const hasMoved = await this.sleep(this.longest(goesOn), signal);
    if (!hasMoved) this.#remember(stall);
    return hasMoved;
  }

  /** Returns the milliseconds that a wait may take now. */
  longest(goesOn: boolean): number {
    const left = (this.#deadline - performance.now()) / (goesOn ? 2 : 1);
    return Math.max(Math.min(this.#millis, left), 0);
  }

  /** Like `wait`, but no other job spares it. */
  sleep(millis: number, signal: AbortSignal | undefined): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (isInterrupted: boolean) => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", interrupt);
        this.#interrupt = undefined;
        resolve(isInterrupted);
      };
      const interrupt = () => end(true);
      const timer = setTimeout(end, millis, false);
      signal?.addEventListener("abort", interrupt);
      this.#interrupt = interrupt;
    });
  }

  /** A branch has made a call. */
  onMove(): void {
    this.#interrupt?.();
  }

  /** Takes the schedule's pause before one of `calls` returns, unless that has not helped others. */
  pause(calls: number, recordedMillis: number): Promise<void> | undefined {
    if (this.schedule !== "recorded" || this.#isKnown(`recorded ${this.#place}`)) return undefined;
    const millis = Math.min(recordedMillis, this.longest(true) / calls);
    return millis >= 1 ? sleep(millis) : undefined;
  }

  /** The run has diverged. Returns the search, if that wants another run. */
  onDiverged(): Search | undefined {
    if (this.search?.advance()) return this.search;
    this.#remember(`${this.schedule} ${this.#place}`);
    return undefined;
  }

  #remember(stall: string): void {
    if (this.#stalls.size === stallsMax) this.#stalls.clear();
    const until = performance.now() + sparedFactor * this.#millis;
    if (!this.#isKnown(stall))
      this.#stalls.set(withoutNumbers(stall), { millis: this.#millis, until });
  }

  #isKnown(stall: string): boolean {
    const known = this.#stalls.get(withoutNumbers(stall));
    return known !== undefined && known.millis >= this.#millis && performance.now() < known.until;
  }
}

/** The numbered calls of a loop are one call in the code. */
export const withoutNumbers = (text: string): string => text.replace(/\d+/g, "#");
