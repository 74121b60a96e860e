import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";

/** The first part of each wait counts, so that an endless loop of requests still times out. */
const countedMillis = 100;
/** A proxy that always refuses one request looks like an outage, and must not hold a slot for ever. */
const standstillMillisMax = 600_000;
const pollMillis = 50;

/** The time by which a run and its steps time out. It stands while the run waits for the broker. */
export class RunClock {
  readonly #onResume: () => void;
  /** The oldest comes first. */
  readonly #waits = new Set<{ began: number }>();
  #stoodMillis = 0;
  #countedUntil = 0;

  /** `onResume` follows a wait that has stopped the clock. */
  constructor(onResume: () => void) {
    this.#onResume = onResume;
  }

  now(): number {
    return performance.now() - this.#stood();
  }

  /** Takes a wait for the broker. */
  stopDuring(work: Promise<unknown>): void {
    const wait = { began: performance.now() };
    this.#waits.add(wait);
    const resume = () => {
      this.#stood();
      this.#waits.delete(wait);
      if (performance.now() - wait.began > countedMillis) this.#onResume();
    };
    work.then(resume, resume);
  }

  /** Calls `ring` after so much of this clock's time. Returns a function that prevents it. */
  setAlarm(millis: number, ring: () => void, keepsAlive: boolean): () => void {
    let timer: NodeJS.Timeout;
    const sleep = (left: number, length: number) => {
      const before = this.#stood();
      timer = setTimeout(() => {
        const stillLeft = left - length + this.#stood() - before;
        if (stillLeft <= 0) return ring();
        sleep(stillLeft, Math.max(stillLeft, pollMillis));
      }, length);
      if (!keepsAlive) timer.unref();
    };
    sleep(millis, millis);
    return () => clearTimeout(timer);
  }

  /** Returns for how long it has stood so far. */
  #stood(): number {
    const now = performance.now();
    const [oldest] = this.#waits;
    if (oldest) {
      const begin = Math.max(this.#countedUntil, oldest.began + countedMillis);
      this.#stoodMillis += Math.max(Math.min(now, oldest.began + standstillMillisMax) - begin, 0);
    }
    this.#countedUntil = now;
    return this.#stoodMillis;
  }
}
