import type { Session } from "./session.js";
import type { Call } from "./store.js";
import type { Span } from "./timeline.js";

/** Timers are not exact, so a smaller difference means nothing. */
export const marginMillis = 25;
/** How far back the timer of an overdue call may have begun. */
const windowMillis = 10_000;
/** Of all windows together. */
const pacedMillisMax = 30_000;

/**
 * A replay returns saved calls at once, but native timers keep their speed, which may change the
 * winner of a race. That shows in an *overdue* call: its timer fires later after a return than it
 * once did. The next run then gives the calls before it their recorded durations.
 *
 * One Pace serves all runs of a delivery.
 */
export class Pace {
  /** By order: how long a call takes from its request. The values only grow. */
  readonly #durations = new Map<number, number>();
  /** By key: the delay that a call had before it was paced. */
  readonly #delays = new Map<string, number>();
  #leftMillis = pacedMillisMax;

  millisOf(order: number): number {
    return this.#durations.get(order) ?? 0;
  }

  /**
   * Paces the calls before an overdue one, and reports whether the handler must run again.
   * `isUndisturbed` says that the run has had its recorded order and timing so far.
   */
  slowDown(overdue: Span, spans: Span[], session: Session, isUndisturbed: boolean): boolean {
    const { delayMillis = 0 } = session.turns;
    const { key } = overdue.call;
    const durations = durationsBefore(overdue, spans);
    // The replay has left out too little time to be the cause.
    if ([...durations.values()].reduce((a, b) => a + b, 0) <= marginMillis) return false;
    if (this.#leftMillis <= 0 || session.notebook.get("unsteady")) return giveUp(session, overdue);
    let added = 0;
    for (const [order, millis] of durations) {
      if (millis <= this.millisOf(order)) continue;
      added += millis - this.millisOf(order);
      this.#durations.set(order, millis);
    }
    if (added === 0) {
      // If the durations have not helped, the code outside steps itself varies.
      const isUseless = isUndisturbed && delayMillis >= (this.#delays.get(key) ?? Infinity);
      return isUseless && giveUp(session, overdue);
    }
    this.#delays.set(key, delayMillis);
    this.#leftMillis -= Math.min(added, windowMillis);
    return true;
  }
}

/** Returns, by order, how long the calls took that ran before `late` in the same run. */
function durationsBefore(late: Span, spans: Span[]): Map<number, number> {
  const { resumed = 0, elapsed_ms: now = 0 } = late.facts;
  const isOfRun = ({ facts }: Span) => (facts.resumed ?? 0) === resumed;
  // A step's own duration lacks the time of its save, but the next call knows when it returned.
  const returnedAt = new Map<number, number>();
  for (const { after, facts } of spans.filter(isOfRun)) {
    if (facts.elapsed_ms) returnedAt.set(after, facts.elapsed_ms - (facts.delay_ms ?? 0));
  }
  const durations = new Map<number, number>();
  for (const span of spans) {
    const { order, facts, call } = span;
    if (order <= resumed || order > late.after) continue;
    // A retried step has the facts of its first attempt.
    const took = call.step.duration_ms ?? 0;
    const began = isOfRun(span) ? (facts.elapsed_ms ?? 0) : (returnedAt.get(order) ?? now) - took;
    const ended = returnedAt.get(order) ?? began + took;
    durations.set(order, Math.max(ended - Math.max(began, now - windowMillis), 0));
  }
  return durations;
}

/** The note spares later wakes the time, since slow code is far more common than a race. */
function giveUp(session: Session, overdue: Span): false {
  session.notebook.add("unsteady", true);
  warnOfTiming(session, overdue.call);
  return false;
}

export function warnOfTiming({ strictness }: Session, call: Call): void {
  strictness.warn({
    place: "the timing of a replay",
    problem: `it differs before "${call.name}", so a native race there could get another winner`,
    cure: "move slow code into a step, and use a step's timeout in place of a race",
  });
}
