import { performance } from "node:perf_hooks";

/** How far back from a new call a search looks. */
const suspectsMax = 64;
/** A search begins no further run after the time of so many rests. */
const restsMax = 96;
const restMillisMax = 16_000;

/**
 * Looks for the timing under which each race has its saved winner, in several runs of one offer.
 * A wrong winner shows as a new call, and the saved call that has caused it returned earlier. So
 * the next run keeps that one back until all other branches rest.
 *
 * A search only delays saved calls. It does not decide whether a new one may go on.
 */
export class Search {
  /** Branches that make no call for so long count as resting. */
  readonly restMillis: number;
  readonly #deadline: number;
  /** By new call: the saved ones that have returned before it in each run. The last is kept back. */
  readonly #suspects = new Map<string, string[]>();
  #kept = new Set<string>();
  /** In this run. */
  readonly #returned = new Set<string>();

  constructor(waitMillis: number) {
    this.restMillis = Math.min(waitMillis, restMillisMax);
    this.#deadline = performance.now() + restsMax * this.restMillis;
  }

  keeps(call: string): boolean {
    return this.#kept.has(call);
  }

  onReturn(call: string): void {
    this.#returned.add(call);
  }

  onNew(call: string): void {
    const known = this.#suspects.get(call)?.filter((suspect) => this.#returned.has(suspect));
    this.#suspects.set(call, known ?? [...this.#returned].slice(-suspectsMax));
  }

  /** Ends a run that has diverged, and reports whether there is another timing to try. */
  advance(): boolean {
    const before = this.#kept;
    this.#kept = new Set([...this.#suspects.values()].flatMap((calls) => calls.slice(-1)));
    this.#returned.clear();
    const isSame = before.size === this.#kept.size && [...before].every((call) => this.keeps(call));
    return !isSame && performance.now() < this.#deadline;
  }
}
