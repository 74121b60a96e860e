import type { Notebook } from "./notebook.js";
import type { Recorded } from "./place.js";
import type { Facts } from "./store.js";

/** A recorded call, from the clock at which the handler made it to the order of its end. */
export interface Span {
  readonly call: Recorded;
  readonly facts: Facts;
  readonly after: number;
  /** Infinity while the call is open. */
  readonly order: number;
  /** A call that was in flight at the same time. */
  overlaps?: Recorded;
}

/** The calls that a replay expects. It does not change during a run. */
export class Timeline {
  /** In the order in which they began. */
  readonly spans: Span[] = [];

  constructor(calls: Iterable<Recorded>, notebook: Notebook, hasForgotten: boolean) {
    for (const call of calls) {
      const order = call.order ?? Infinity;
      const facts = factsOf(call, notebook);
      // A set does not say whether a run has asked for its result. And a result or a cancel may lie
      // behind a step that an operator's retry has forgotten.
      const isFollowUp = call.call === "cancel" || (call.call === "result" && !facts.joins);
      const isUncertain = isFollowUp && (order === Infinity || hasForgotten);
      if (
        !call.isPlace &&
        (isUncertain || (!notebook.isEmpty && notebook.get(`skipped:${call.key}`)))
      )
        continue;
      this.spans.push({ call, facts, order, after: facts.after ?? order - 1 });
    }
    this.spans.sort((a, b) => a.after - b.after);
    let longest: Span | undefined;
    for (const span of this.spans) {
      if (longest && span.after < longest.order) {
        span.overlaps = longest.call;
        longest.overlaps ??= span.call;
      }
      if (!longest || span.order > longest.order) longest = span;
    }
  }

  /** Returns the last order among the ended calls that a chain of overlaps connects with `order`. */
  endOfGroup(order: number): number {
    let end = order;
    for (const span of this.spans) {
      if (span.after < end && span.order < Infinity) end = Math.max(end, span.order);
    }
    return end;
  }

  /**
   * Reports whether the handler was a single branch at some point after the end of `span`, up to the
   * clock `until`: it made a call right after a return, and had no other one in flight.
   */
  hasJoinAfter(span: Span, until: number): boolean {
    return this.spans.some(({ call, after, facts }) => {
      const hasOwnFacts = facts.after !== undefined && !(call.call === "result" && facts.joins);
      return hasOwnFacts && after >= span.order && after <= until && !facts.parallel && !facts.late;
    });
  }
}

function factsOf({ name, call, step }: Recorded, notebook: Notebook): Facts {
  const { facts = {}, start_order: started } = step;
  if (call === "result" && facts.joins && started)
    return { after: started, joins: true, resumed: facts.resumed, elapsed_ms: facts.elapsed_ms };
  return call === "result" || call === "cancel" ? notebook.factsOf(`${call}:${name}`) : facts;
}
