import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import type { ReplayOptions } from "./session.js";

const firstMillis = 1000;
const millisWithoutTimeout = 64_000;
const stallsMax = 1024;
/** So many times its length, a wait in vain spares others theirs. */
const sparedFactor = 10;

/** A wait for a recorded time takes at most so many times the patience. */
const recordedFactor = 10;
const briefShare = 1 / 20;

/** A test and `check` give a job so many offers if its divergence depends on timing. */
export const offersTried = 3;

/**
 * How long one run waits for its branches. One that is in slow code looks like one that a deploy
 * has removed.
 */
export class Patience {
  /** Further holds would not lengthen it. */
  readonly isAtLimit: boolean;
  readonly #stalls: ReplayOptions["stalls"];
  protected readonly millis: number;
  /** The run must not lose an attempt by timing out. */
  readonly #deadline: number;
  #interrupt: (() => void) | undefined;

  constructor({ timeoutMillis, stalls }: ReplayOptions, holds: number) {
    const limit = timeoutMillis ?? millisWithoutTimeout;
    this.#stalls = stalls;
    this.millis = Math.min(firstMillis * 2 ** holds, limit);
    this.isAtLimit = this.millis === limit;
    this.#deadline = performance.now() + 0.9 * (timeoutMillis ?? Infinity);
  }

  /**
   * Returns the milliseconds that a wait may take now, for a call that once came after
   * `recordedMillis`. A run that goes on in any case keeps time for its steps.
   */
  allow(recordedMillis: number, goesOn: boolean, isBrief = false): number {
    const recorded = Math.min(recordedMillis, recordedFactor * this.millis);
    const left = (this.#deadline - performance.now()) / (goesOn ? 2 : 1);
    return Math.max(Math.min(this.millis * (isBrief ? briefShare : 1) + recorded, left), 0);
  }

  /**
   * Reports whether a branch has moved in time. Ten thousand jobs may stall in the same way, and
   * must not each keep a slot for that.
   */
  async waitAt(stall: string, millis: number, signal: AbortSignal | undefined): Promise<boolean> {
    if (this.isKnown(stall)) return false;
    const hasMoved = await this.sleep(millis, signal);
    if (!hasMoved) this.remember(stall, millis);
    return hasMoved;
  }

  /** Like `waitAt`, but no other job spares it. */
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

  protected remember(stall: string, waitedMillis = 0): void {
    if (this.#stalls.size === stallsMax) this.#stalls.clear();
    const until = performance.now() + sparedFactor * Math.max(this.millis, waitedMillis);
    if (!this.isKnown(stall))
      this.#stalls.set(withoutNumbers(stall), { millis: this.millis, until });
  }

  protected isKnown(stall: string): boolean {
    const known = this.#stalls.get(withoutNumbers(stall));
    return known !== undefined && known.millis >= this.millis && performance.now() < known.until;
  }
}

/** The numbered calls of a loop are one call in the code. */
export const withoutNumbers = (text: string): string => text.replace(/\d+/g, "#");
