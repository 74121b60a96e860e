import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";

const firstMillis = 1000;
const millisWithoutTimeout = 64_000;
const stallsMax = 1024;
/**
 * After a replay's wait for a missing call has timed out, other jobs skip the same wait for this
 * multiple of its duration.
 */
const sparedFactor = 10;

/**
 * A replay's wait for a missing call is extended by the call's recorded delay, but by at most this
 * multiple of the base timeout.
 */
const recordedFactor = 10;
const briefShare = 1 / 20;
const pollMillis = 5;

/** How many times a test or `check` replays a job whose divergence may be due to timing. */
export const offersTried = 3;

type Verdict = "moved" | "in vain" | undefined;

export interface PatienceOptions {
  timeoutMillis?: number;
  /**
   * The recent waits that have timed out, by description. Until the time `until`, the task's other
   * jobs skip the same wait, unless their base timeout exceeds `millis`.
   */
  stalls: Map<string, { millis: number; until: number }>;
}

/**
 * Decides how long a replay waits for a missing call. It needs a timeout, because a branch that is
 * running slow code looks the same as a branch that a deploy has removed.
 */
export class Patience {
  /** Whether the timeout, which doubles each time that the job is held, has reached its maximum. */
  readonly isAtLimit: boolean;
  readonly #stalls: PatienceOptions["stalls"];
  readonly #millis: number;
  /**
   * All waits end by this `performance.now()` time, so that the run does not time out and lose an
   * attempt.
   */
  readonly #deadline: number;
  #interrupt: (() => void) | undefined;

  constructor({ timeoutMillis, stalls }: PatienceOptions, holds: number) {
    const limit = timeoutMillis ?? millisWithoutTimeout;
    this.#stalls = stalls;
    this.#millis = Math.min(firstMillis * 2 ** holds, limit);
    this.isAtLimit = this.#millis === limit;
    this.#deadline = performance.now() + 0.9 * (timeoutMillis ?? Infinity);
  }

  /**
   * Returns how many milliseconds to wait for a call that was originally made after
   * `recordedMillis`. Set `goesOn` if the run continues even when the wait times out: the wait then
   * leaves half of the remaining time for steps. `isBrief` shortens the base timeout.
   */
  allow(recordedMillis: number, goesOn: boolean, isBrief = false): number {
    const recorded = Math.min(recordedMillis, recordedFactor * this.#millis);
    const left = (this.#deadline - performance.now()) / (goesOn ? 2 : 1);
    return Math.max(Math.min(this.#millis * (isBrief ? briefShare : 1) + recorded, left), 0);
  }

  /**
   * Waits up to `millis` for a branch to make a call, and reports whether one did. It returns false
   * immediately if another job has recently timed out at the same `stall`, so that thousands of
   * jobs with the same problem do not each occupy a slot.
   */
  async waitAt(stall: string, millis: number, signal: AbortSignal | undefined): Promise<boolean> {
    if (this.#isKnown(stall)) return false;
    const hasMoved = await this.sleep(millis, signal);
    if (!hasMoved) this.#remember(stall, millis);
    return hasMoved;
  }

  /**
   * Like `waitAt`, but it waits until `poll` has a verdict, and reports whether it has waited at
   * all. The verdict "in vain" counts as a timeout.
   */
  async pollAt(stall: string, millis: number, poll: () => Verdict): Promise<boolean> {
    if (this.#isKnown(stall)) return false;
    const began = performance.now();
    let verdict: Verdict;
    do await sleep(pollMillis);
    while (!(verdict = poll()) && performance.now() - began < millis);
    if (verdict !== "moved") this.#remember(stall, performance.now() - began);
    return true;
  }

  /** Like `waitAt`, but always waits, even if another job has just timed out at the same calls. */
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

  /** Ends the current wait, because a branch has made a call. */
  onMove(): void {
    this.#interrupt?.();
  }

  #remember(stall: string, waitedMillis: number): void {
    if (this.#stalls.size === stallsMax) this.#stalls.clear();
    const until = performance.now() + sparedFactor * Math.max(this.#millis, waitedMillis);
    if (!this.#isKnown(stall))
      this.#stalls.set(withoutNumbers(stall), { millis: this.#millis, until });
  }

  #isKnown(stall: string): boolean {
    const known = this.#stalls.get(withoutNumbers(stall));
    return known !== undefined && known.millis >= this.#millis && performance.now() < known.until;
  }
}

/** Replaces the numbers in `text` with "#", so that the numbered calls of a loop count as one. */
export const withoutNumbers = (text: string): string => text.replace(/\d+/g, "#");
