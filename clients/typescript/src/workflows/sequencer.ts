import { performance } from "node:perf_hooks";
import type { Failures } from "./failures.js";
import type { Patches } from "./patches.js";
import { Patience } from "./patience.js";
import { describeCall, isRepeatable, keyOf } from "./place.js";
import { Replay, type Gate, type Stamp } from "./replay.js";
import { GivenBack, PlaceReached, Probed, type Session } from "./session.js";
import { stepsMax, type Call, type Saved } from "./store.js";
import { isRequired, Timeline, type Span } from "./timeline.js";

/** A shorter time is not recorded, because every wait for a call covers it. */
const elapsedMillisMin = 50;
/** After so many waits in vain, a relaxed group no longer waits for the timers of its races. */
const stallsMax = 40;

/** What the runs of one delivery pass on. The sets only grow, so the runs come to an end. */
class Hints {
  /** By the order of an ended call: the keys of the calls for which it has waited in vain. */
  readonly stalled = new Map<number, Set<string>>();
  /** The orders of the ended calls that a timer has overtaken while they waited. */
  readonly overtaken = new Set<number>();
  /** The calls that a probe has failed. If it succeeds, they replace no saved call. */
  readonly probed = new Set<string>();
}

/**
 * Replays a workflow whose calls have recorded when they began: see docs/design/deploys.md.
 *
 * 1. An ended call returns once all calls that began before its end are requested.
 * 2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
 * 3. At a stall, the run skips the missing calls that are not required. If that does not help, it
 *    relaxes rule 1 for one group, or else probes, or else diverges.
 * 4. A wait may let a timer beat a step that had won. So if an ended call has waited in vain, or was
 *    overtaken, the handler runs again without that wait before any call proceeds.
 */
export class Sequencer extends Replay {
  override isOrdered = true;
  readonly ordersWaits = true;
  protected patience: Patience | undefined;
  readonly #failures: Failures;
  #timeline!: Timeline;
  /** The calls that are neither requested nor skipped, by key, in the order in which they began. */
  readonly #missing = new Map<string, Span>();
  /** The clock at the first call without a record, which may be a later call under a new name. */
  #firstNewAt = Infinity;
  /** Ended calls up to this order return without waiting, except for a race's timer. */
  #relaxedUntil = 0;
  #hasStalled = false;
  readonly #hints: Hints;
  #mustRerun = false;
  #mayProbe: boolean;
  /** What the stall before the probe has found. */
  #problem = "";

  constructor(session: Session, patches: Patches, failures: Failures) {
    super(session, patches);
    this.#failures = failures;
    const hint = session.host?.hint;
    this.#hints = hint instanceof Hints ? hint : new Hints();
    this.#mayProbe = this.#hints.probed.size === 0;
  }

  override begin(saved: Saved): void {
    super.begin(saved);
    this.isGated ||= this.isReplaying;
    if (!this.isGated) return;
    if (!saved.proceeds) this.patience = new Patience(this.session.options, saved.holds);
    this.#timeline = new Timeline(this.calls.values(), this.session.notebook, saved.hasForgotten);
    for (const span of this.#timeline.spans) this.#missing.set(keyOf(span.call), span);
    for (const call of this.place) this.unasked.add(call);
  }

  override stamp(): Stamp {
    const { turns, host } = this.session;
    const { clock, isAlone, isLate } = turns;
    const { told } = this.#failures;
    const elapsed = host ? Math.ceil(performance.now() - host.began) : 0;
    const isSlow = elapsed >= elapsedMillisMin;
    return () => ({
      // A failure gets its order only when it is saved as caught, just before the next request.
      after: Math.max(clock, this.#failures.lastOrderOf(told)),
      elapsed_ms: isSlow ? elapsed : undefined,
      late: (isLate && (isSlow || clock > 0 || !isAlone)) || undefined,
      parallel: !isAlone || undefined,
    });
  }

  request(call: Call): Promise<void> | undefined {
    if (!this.isGated) return undefined;
    const key = keyOf(call);
    const recorded = this.calls.get(key);
    this.#noteOvertaken(this.#missing.get(key));
    this.#missing.delete(key);
    if (recorded) this.unasked.delete(recorded);
    else this.#firstNewAt = Math.min(this.#firstNewAt, this.session.turns.clock);
    return this.gate(describeCall(call), recorded, false);
  }

  /** The error may be the probe's own, while other branches have yet to make their calls. */
  requestFailure(): Promise<void> | undefined {
    return this.isProbing && !this.session.end ? this.requestEnd("to fail") : undefined;
  }

  protected async move(): Promise<void> {
    const ended = [...this.gates].filter((gate) => orderOf(gate) < Infinity);
    ended.sort((a, b) => orderOf(a) - orderOf(b));
    const [next] = ended;
    if (this.isProbing) return next ? this.#return(next) : this.#probe();
    // The code after the last ended call is new, so the replay ends before that call returns.
    if (this.#missing.size === 0 && ended.length <= 1) {
      if (this.#mustRerun) throw this.#rerun();
      this.isReplaying = false;
      this.withheld = [];
    }
    if (this.#mayProceed()) {
      this.session.turns.advance(next?.recorded?.order);
      return this.open();
    }
    const overtaken = ended.find((gate) => this.#hints.overtaken.has(orderOf(gate)));
    const due = next && this.#mayReturn(next) ? next : overtaken;
    return due ? this.#return(due) : this.#onStall(next);
  }

  /** This call once followed straight on a return. Now it follows a timer, while that return waits. */
  #noteOvertaken(span: Span | undefined): void {
    if (!span || span.facts.late || !this.session.turns.isLate) return;
    const isWaiting = [...this.gates].some((gate) => orderOf(gate) === span.after);
    if (!isWaiting || this.#hints.overtaken.has(span.after)) return;
    this.#hints.overtaken.add(span.after);
    this.#mustRerun = true;
  }

  #mayReturn(gate: Gate): boolean {
    const [first] = this.#missing.values();
    if (!first || orderOf(gate) <= first.after) return true;
    if (orderOf(gate) > this.#relaxedUntil) return false;
    if (this.#hints.stalled.size >= stallsMax) return true;
    return this.#hasWaited(gate, this.#missingBefore(gate).filter(mayRace));
  }

  #missingBefore(gate: Gate | undefined): Span[] {
    return [...this.#missing.values()].filter(({ after }) => !gate || after < orderOf(gate));
  }

  #hasWaited(gate: Gate, missing: Span[]): boolean {
    const absent = this.#hints.stalled.get(orderOf(gate));
    return missing.every(({ call }) => absent?.has(keyOf(call)));
  }

  #mayProceed(): boolean {
    return !this.isReplaying && this.patches.unasked.size === 0;
  }

  #return(gate: Gate): void {
    this.returned = gate.recorded;
    this.session.turns.advance(orderOf(gate));
    this.gates.delete(gate);
    gate.resolve();
  }

  /** `next` is the first ended call that waits. */
  async #onStall(next: Gate | undefined): Promise<void> {
    const missing = this.#missingBefore(next);
    // An operator lets the job proceed.
    if (!this.patience) return this.#skip(missing);
    const required = missing.filter((span) => this.#isRequired(span));
    const maySkip = required.length === 0 && missing.length > 0;
    if (!next && !maySkip) return this.#onBlocked(this.patience, required);

    const isNew = !next || !this.#hasWaited(next, missing);
    if (isNew && (await this.#waitFor(missing, next, this.patience))) return;
    if (isNew && next) {
      const absent = this.#hints.stalled.get(orderOf(next)) ?? new Set();
      for (const { call } of missing) absent.add(keyOf(call));
      this.#hints.stalled.set(orderOf(next), absent);
      this.#mustRerun = true;
    }
    if (maySkip) this.#skip(missing);
    else this.#relax(next!);
  }

  /** Reports whether a branch has moved. It diverges if it could not wait out a race's timer. */
  async #waitFor(missing: Span[], next: Gate | undefined, patience: Patience): Promise<boolean> {
    // A late call may follow a timer, which began at some time since the start of its run. Waiting
    // that long at each stall would take too long, so later ones count from the waiting call.
    const isBrief = this.#hasStalled || patience.isAtLimit;
    const since = isBrief ? (next?.recorded!.step.facts?.elapsed_ms ?? 0) : 0;
    const late = missing.filter(({ facts }) => facts.late);
    const timerMillis = Math.max(latestOf(late) - since, 0);
    const racing = missing.filter(mayRace);
    const mayBeRace = racing.length > 0;
    const millis = patience.allow(timerMillis, !mayBeRace, this.#hasStalled);
    if (await this.#wait(millis, mayBeRace)) return true;
    // Both outcomes of a race may make the same calls, so nothing would show another winner.
    if (mayBeRace && millis < timerMillis)
      throw this.diverge(this.#explain(racing), undefined, true);
    this.#hasStalled = true;
    return false;
  }

  /** Its branches may take a semaphore in another order, or their pool may have shrunk. */
  #relax(gate: Gate): void {
    this.#relaxedUntil = this.#timeline.endOfGroup(orderOf(gate));
  }

  /** Only calls that would record something wait. They may hold a semaphore that others need. */
  async #onBlocked(patience: Patience, required: Span[]): Promise<void> {
    if (this.#mustRerun) throw this.#rerun();
    const missing = [...this.#missing.values()];
    const cleared = [...this.gates].filter(({ wanted }) => this.#hints.probed.has(wanted));
    if (await this.#wait(patience.allow(latestOf(missing), cleared.length > 0))) return;
    if (cleared.length > 0) {
      this.#mayProbe = this.#hints.probed.size < stepsMax;
      return this.release(cleared);
    }
    this.#problem = this.#explain(required);
    const hasBranches =
      this.session.turns.hasBranches ||
      missing.some(({ overlaps, facts }) => overlaps ?? facts.parallel ?? facts.late);
    this.isProbing = hasBranches && this.#mayProbe && [...this.gates].some(({ isEnd }) => !isEnd);
    if (!this.isProbing) throw this.#giveUp();
  }

  /** Fails the waiting calls. If the code then requests all required ones, the job runs again. */
  async #probe(): Promise<void> {
    const waiting = [...this.gates].filter(({ isEnd }) => !isEnd);
    for (const gate of waiting) {
      this.#hints.probed.add(gate.wanted);
      this.gates.delete(gate);
      gate.reject(new Probed());
    }
    const required = [...this.#missing.values()].filter((span) => this.#isRequired(span));
    if (required.length === 0 && this.patches.unasked.size === 0) {
      throw this.session.isDry ? this.stop(new PlaceReached()) : this.#rerun();
    }
    // A loop that catches every error would never rest.
    if (this.#hints.probed.size > stepsMax) throw this.#giveUp();
    if (waiting.length > 0) return;
    if (!(await this.#wait(this.patience!.allow(latestOf(required), false)))) throw this.#giveUp();
  }

  /** Reports whether a branch has moved in time. */
  #wait(millis: number, decidesRace = false): Promise<boolean> {
    const signal = this.session.host?.controller.signal;
    if (decidesRace && !this.session.isDry) return this.patience!.sleep(millis, signal);
    const [missing] = this.#missing.keys();
    const [gate] = this.gates;
    return this.patience!.waitAt(`${missing} ${gate?.wanted} ${this.isProbing}`, millis, signal);
  }

  #isRequired(span: Span): boolean {
    return isRequired(span) || (span.order > this.#firstNewAt && isRepeatable(span.call));
  }

  /** The note keeps later runs from waiting for them, and new calls from overlapping them. */
  #skip(spans: Span[]): void {
    for (const { call } of spans) {
      this.#missing.delete(keyOf(call));
      this.session.notebook.add(`skipped:${keyOf(call)}`, true);
    }
  }

  #rerun(): Error {
    const why = "the replay begins again";
    this.withheld = [];
    // Under the same receipt, the broker would take the next run's chunks for repeats.
    if (this.session.hasWritten) return this.stop(new GivenBack(why));
    return this.diverge(why, undefined, true, this.#hints);
  }

  /** A patch does not record its time, so only a longer wait can tell that its branch is slow. */
  #giveUp(): Error {
    const mayBeSlow = this.#missing.size === 0 && this.session.turns.hasBranches;
    return this.diverge(this.#problem, undefined, mayBeSlow);
  }

  #explain([span]: Span[]): string {
    const gates = [...this.gates];
    const { wanted } = gates.find(({ recorded }) => !recorded) ?? gates[0]!;
    if (!span) return this.describeMissingPatch(wanted);
    if (span.call.isPlace && !span.overlaps) return `the run wants ${wanted}`;
    const problem = `the run wants ${wanted} and has left out ${describeCall(span.call)}`;
    if (!span.overlaps) return problem;
    return (
      `${problem} (it overlapped ${describeCall(span.overlaps)}, so removing it needs job.patched; ` +
      "if the code is unchanged, it races a step against a timer: use the step's timeout)"
    );
  }
}

const orderOf = ({ recorded }: Gate): number => recorded?.order ?? Infinity;

/** It may follow a timer that has beaten another call. */
const mayRace = ({ facts, overlaps }: Span): boolean => Boolean(facts.late && overlaps);

const latestOf = (spans: Span[]): number =>
  Math.max(0, ...spans.map(({ facts }) => facts.elapsed_ms ?? 0));
