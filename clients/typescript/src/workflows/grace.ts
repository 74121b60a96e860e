import { performance } from "node:perf_hooks";
import { clearInterval, setInterval } from "node:timers";
import { isUnhandled } from "./unawaited.js";

/** What the grace period needs to know of its run. */
interface Watched {
  readonly end: Error | undefined;
  readonly isBusy: boolean;
  readonly lastCallEnded: number;
  abandon(error: Error): void;
}

const pollMillis = 250;
const endMillis = 2000;
/** It is longer, because the handler may be in slow code, and await the failed branch after that. */
const failureMillis = 10_000;

/**
 * The rule `endHandler`. A handler may wait for ever for a branch that an error has ended, such as a
 * consumer of a queue. JavaScript cannot cancel it, so it is abandoned after a grace period.
 */
export class Grace {
  readonly #run: Watched;
  readonly #failures: Error[] = [];
  #timer: NodeJS.Timeout | undefined;
  #idleSince = 0;

  constructor(run: Watched) {
    this.#run = run;
  }

  /** The run has ended, or its handler is given the last `failure` of a step. */
  start(failure?: Error): void {
    if (failure) this.#failures.push(failure);
    this.#idleSince = performance.now();
    this.#timer ??= setInterval(() => this.#check(), pollMillis);
  }

  clear(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const { end, isBusy, lastCallEnded } = this.#run;
    const error = end ?? this.#failures.find(isUnhandled);
    if (isBusy || !error) this.#idleSince = performance.now();
    const idleMillis = performance.now() - Math.max(this.#idleSince, lastCallEnded);
    if (!error || idleMillis < (end ? endMillis : failureMillis)) return;
    this.clear();
    this.#run.abandon(error);
  }
}
