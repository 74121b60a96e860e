import { setTimeout as sleep } from "node:timers/promises";
import { Patience } from "../patience.js";
import type { ReplayOptions } from "../session.js";
import { Search } from "./search.js";

/**
 * Slow code in a race or beside a semaphore can defeat any one way to replay, so each offer of a
 * held job takes the next. They return a saved call at once, after the time that it took at first,
 * or even if earlier calls are still missing. A search then corrects that last timing.
 */
const schedules = ["eager", "recorded", "hasty"] as const;

/** The patience of one run, with the timing that its offer tries. */
export class LegacyPatience extends Patience {
  readonly schedule: (typeof schedules)[number];
  readonly search: Search | undefined;
  /** Earlier offers have tried each schedule. */
  readonly hasTriedAll: boolean;
  readonly #place: string;

  /** `hint` is the search of the last run, if this one is in the same offer. */
  constructor(options: ReplayOptions, holds: number, place: string, hint: object | undefined) {
    super(options, holds);
    const search = hint instanceof Search ? hint : undefined;
    this.#place = place;
    this.schedule = schedules[holds % schedules.length]!;
    this.hasTriedAll = holds >= schedules.length;
    const maySearch = this.schedule === "hasty" && !this.isKnown(`hasty ${place}`);
    this.search = search ?? (maySearch ? new Search(this.millis) : undefined);
  }

  /** Reports whether a branch has moved in time. */
  wait(stall: string, goesOn: boolean, signal: AbortSignal | undefined): Promise<boolean> {
    // A search learns from the new calls that come late.
    if (this.search)
      return this.sleep(Math.min(this.search.restMillis, this.allow(0, goesOn)), signal);
    return this.waitAt(stall, this.allow(0, goesOn), signal);
  }

  /** Takes the schedule's pause before one of `calls` returns, unless that has not helped others. */
  pause(calls: number, recordedMillis: number): Promise<void> | undefined {
    if (this.schedule !== "recorded" || this.isKnown(`recorded ${this.#place}`)) return undefined;
    const millis = Math.min(recordedMillis, this.allow(0, true) / calls);
    return millis >= 1 ? sleep(millis) : undefined;
  }

  /** The run has diverged. Returns the search, if that wants another run. */
  onDiverged(): Search | undefined {
    if (this.search?.advance()) return this.search;
    this.remember(`${this.schedule} ${this.#place}`);
    return undefined;
  }
}
