import { performance } from "node:perf_hooks";

/** A worker, as the others of its process see it. */
export interface Neighbour {
  /** It has no open receive, no unanswered outcome, and no job younger than this. */
  isQuiet(ageMillis: number): boolean;
  /** A pause has begun or ended. */
  onPause(): void;
}

const drainMillis = 15_000;
const pauseMillisMax = 30_000;

/**
 * The right to run a suspect, a job that may crash the process. One worker has
 * it at a time, and the others pause for a bounded time. The rules are in
 * docs/reference/delivery.md.
 */
export class Turn {
  readonly workers = new Set<Neighbour>();
  #holder: Neighbour | undefined;
  #pause: "due" | "on" | "over" = "over";
  #pausedAt = 0;
  #restUntil = 0;

  isWithOther(worker: Neighbour): boolean {
    return this.#holder !== undefined && this.#holder !== worker;
  }

  pauses(worker: Neighbour): boolean {
    return this.#pause === "on" && this.isWithOther(worker);
  }

  take(worker: Neighbour): void {
    this.#holder = worker;
    this.#pause = "due";
    this.tick();
  }

  /** Begins and ends the pause. Every worker that holds a job calls it, so the holder does. */
  tick(): void {
    const now = performance.now();
    if (this.#pause === "due" && (now >= this.#restUntil || this.workers.size === 1)) {
      this.#pausedAt = now;
      this.#setPause("on");
    } else if (this.#pause === "on" && now - this.#pausedAt >= pauseMillisMax) {
      this.#setPause("over");
    }
  }

  /** Reports whether the holder may start its suspect. */
  isClear(): boolean {
    if (this.#pause === "due") return false;
    if (performance.now() - this.#pausedAt >= drainMillis) return true;
    return [...this.workers].every(
      (worker) => worker === this.#holder || worker.isQuiet(drainMillis),
    );
  }

  end(): void {
    this.#holder = undefined;
    this.#setPause("over");
  }

  #setPause(pause: "on" | "over"): void {
    // The others work for as long as they have paused, so many suspects take at most half of their
    // time.
    const now = performance.now();
    if (this.#pause === "on") this.#restUntil = now + (now - this.#pausedAt);
    this.#pause = pause;
    for (const worker of this.workers) worker.onPause();
  }
}
