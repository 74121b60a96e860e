import { performance } from "node:perf_hooks";
import type { Failures } from "./failures.js";
import { Loops } from "./loops.js";
import type { Patches } from "./patches.js";
import { Patience } from "./patience.js";
import { describeCall, isRepeatable, keyOf, type Recorded } from "./place.js";
import { Replay, type Gate, type Stamp } from "./replay.js";
import { GivenBack, PlaceReached, Probed, type Session } from "./session.js";
import { stepsMax, type Call, type Saved } from "./store.js";
import { isRequired, Timeline, type Span } from "./timeline.js";
import { afterMicrotasks } from "./turns.js";

/** A shorter time is not recorded. */
const elapsedMillisMin = 5;
/** So often a handler runs again, in the hope that it shuffles its loop into a provable order. */
const redrawsMax = 32;
/** After waiting so long in vain, a relaxed group only warns of the races that it may contain. */
const stalledMillisMax = 60_000;

/** What the runs of one delivery pass on. The sets only grow, so the runs come to an end. */
class Hints {
  /** By the description of a call: the keys of the calls for which it has waited in vain. */
  readonly stalled = new Map<string, Set<string>>();
  stalledMillis = 0;
  /** The orders of the ended calls that a timer has overtaken while they waited. */
  readonly overtaken = new Set<number>();
  /** The calls that a probe has failed. If it succeeds, they replace no saved call. */
  readonly probed = new Set<string>();
  /** The `resumed` of the run that has probed last. */
  probedAt = -1;
  /** A loop visits its items in another order, so its calls need no stall to overtake others. */
  hasOtherOrder = false;
  redraws = 0;
}

/**
 * Replays a workflow whose calls have recorded when they began: see docs/design/deploys.md.
 *
 * 1. An ended call returns once all calls that began before its end are requested.
 * 2. Any other call proceeds once all calls and patches are requested, and the ended have returned.
 * 3. At a stall, the run skips the missing calls that are not required. If that does not help, it
 *    relaxes rule 1 for one group, or else probes, or else diverges.
 * 4. While a call waits, a native timer that had lost to it may fire. So after a wait in vain, or one
 *    that a timer has overtaken, the handler runs again without it before any call proceeds.
 */
export class Sequencer extends Replay {
  override isOrdered = true;
  readonly ordersWaits = true;
  protected patience: Patience | undefined;
  readonly #failures: Failures;
  #saved!: Saved;
  #timeline!: Timeline;
  #loops: Loops | undefined;
  readonly #requested: Call[] = [];
  /** The calls that are neither requested nor skipped, by key, in the order in which they began. */
  readonly #missing = new Map<string, Span>();
  /** The clock at the first call without a record, which may be a later call under a new name. */
  #firstNewAt = Infinity;
  /** Ended calls up to this order return without waiting, except for a race's timer. */
  #relaxedUntil = 0;
  /** The handler is in an item of a loop that no earlier run has finished. */
  #isInNewItem = false;
  #hasStalled = false;
  readonly #hints: Hints;
  #mustRerun = false;
  /** The highest order that earlier runs have left. */
  #resumed = 0;
  /** Calls that a probe has cleared have run. */
  #hasCleared = false;
  /** The orders of the ended calls that a timer has overtaken in this run. */
  readonly #overtaken = new Set<number>();
  /** Names the first call that has gone on while one of its rivals was missing. */
  #disorder: string | undefined;
  /** What the stall before the probe has found. */
  #problem = "";

  constructor(session: Session, patches: Patches, failures: Failures) {
    super(session, patches);
    this.#failures = failures;
    const hint = session.host?.hint;
    this.#hints = hint instanceof Hints ? hint : new Hints();
  }

  override get isRepeating(): boolean {
    return this.isReplaying && !this.#isInNewItem;
  }

  override begin(saved: Saved): void {
    super.begin(saved);
    for (const { order = 0 } of this.calls.values()) this.#resumed = Math.max(this.#resumed, order);
    this.isGated ||= this.isReplaying;
    if (!this.isGated) return;
    if (!saved.proceeds) this.patience = new Patience(this.session.options, saved.holds);
    this.#saved = saved;
    this.#timeline = new Timeline(this.calls.values(), this.session.notebook, saved.hasForgotten);
    for (const span of this.#timeline.spans) this.#missing.set(span.call.key, span);
    for (const call of this.place) this.unasked.add(call);
  }

  override stamp(): Stamp {
    const { turns, host } = this.session;
    const { clock, isAlone, isLate } = turns;
    const { told } = this.#failures;
    const elapsed = host ? Math.ceil(performance.now() - host.began) : 0;
    return () => ({
      // A failure gets its order only when it is saved as caught, just before the next request.
      after: Math.max(clock, this.#failures.lastOrderOf(told)),
      elapsed_ms: elapsed >= elapsedMillisMin ? elapsed : undefined,
      late: isLate || undefined,
      resumed: this.#resumed || undefined,
      parallel: !isAlone || undefined,
    });
  }

  request(call: Call): Promise<void> | undefined {
    if (!this.isGated) return undefined;
    const key = keyOf(call);
    const span = this.#missing.get(key);
    const recorded = span?.call ?? this.calls.get(key);
    if (span && this.patience && !this.isProbing) this.#noteOvertaken(span);
    this.#requested.push(call);
    if (recorded) this.#missing.delete(recorded.key);
    else this.#firstNewAt = Math.min(this.#firstNewAt, this.session.turns.clock);
    if (recorded?.isPlace) this.unasked.delete(recorded);
    const gate = () => this.gate(describeCall(call), recorded, false);
    if (!span || !this.#isPlainNext(span)) return gate();
    // Any other branch makes its call before the next tick, which is far cheaper than a gate.
    const pass = () => (this.#isPlainNext(span) ? this.#pass(span.call) : gate());
    return new Promise((resolve) => afterMicrotasks(() => resolve(pass())));
  }

  override recall(call: Call): boolean {
    const span = this.#missing.get(keyOf(call));
    if (!span || this.#missing.size === 1 || !this.#isPlainNext(span)) return false;
    this.#missing.delete(span.call.key);
    this.#pass(span.call);
    return true;
  }

  /** Reports whether an ended call is next in a sequence, and nothing else goes on in the run. */
  #isPlainNext({ call, after, order, overlaps }: Span): boolean {
    const { turns, isBusy, end } = this.session;
    const isNext = after === turns.clock && order < Infinity && !overlaps;
    const isLast = call.isPlace || this.#missing.size === 0;
    const isQuiet = turns.isAlone && this.gates.size === 0 && !isBusy && !end && !this.isProbing;
    return isNext && !isLast && isQuiet && !this.patches.retiredEarly;
  }

  /** A failure in a new item of a loop leaves the remaining items out, whatever their order. */
  override requestEnd(wanted: string): Promise<void> | undefined {
    const hasItemFailed = this.#isInNewItem && wanted.startsWith("to end with");
    return hasItemFailed ? undefined : super.requestEnd(wanted);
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
      this.#rerunIfDisturbed();
      this.isReplaying = false;
      this.withheld = [];
    }
    if (this.#mayProceed()) {
      this.session.turns.advance(next?.recorded?.order);
      return this.open();
    }
    const overtaken = ended.find((gate) => this.#hints.overtaken.has(orderOf(gate)));
    const due = next && this.#mayReturn(next) ? next : overtaken;
    if (!due) return this.#onStall(next);
    if (due !== overtaken && (await this.#waitForRivals(due))) return;
    this.#return(due);
  }

  /** Even out of order, a call waits for the timers that may have beaten it. See `#waitFor`. */
  #waitForRivals(gate: Gate): Promise<boolean> | false {
    if (this.#relaxedUntil === 0 && orderOf(gate) < Infinity) return false;
    const limit = Math.min(stalledMillisMax, (this.session.options.timeoutMillis ?? Infinity) / 2);
    return this.#hints.stalledMillis < limit && this.#waitFor(this.#rivalsOf(gate), gate);
  }

  #rivalsOf(gate: Gate): Span[] {
    return this.#missingBefore(gate).filter(mayRace);
  }

  #noteMissingRival(gate: Gate): void {
    const [rival] = this.#rivalsOf(gate);
    if (rival) this.#disorder ??= `${gate.wanted} could not wait for ${describeCall(rival.call)}`;
  }

  /** A call that once followed a return now follows a timer, while that return is kept waiting. */
  #noteOvertaken({ facts, call, after }: Span): void {
    // The library makes this call itself, or its facts were lost in a crash.
    if (facts.after === undefined || (facts.joins && call.call === "result")) return;
    if (facts.late || !this.session.turns.isLate) return;
    // The timer may have beaten several steps, which later runs find one by one. Out of order,
    // an earlier call is more likely to be unrelated.
    const earliest = this.#relaxedUntil > 0 ? after : 0;
    const kept = [...this.gates]
      .map(orderOf)
      .filter((order) => order >= earliest && order <= after);
    const suspects = kept.filter((order) => !this.#hints.overtaken.has(order));
    if (suspects.length > 0) this.#overtaken.add(Math.max(...suspects));
  }

  #mayReturn(gate: Gate): boolean {
    return this.#isInOrder(gate) || orderOf(gate) <= this.#relaxedUntil;
  }

  #isInOrder(gate: Gate): boolean {
    const [first] = this.#missing.values();
    return !first || orderOf(gate) <= first.after;
  }

  #missingBefore(gate: Gate | undefined): Span[] {
    return [...this.#missing.values()].filter(({ after }) => !gate || after < orderOf(gate));
  }

  #mayProceed(): boolean {
    return !this.isReplaying && this.patches.unasked.size === 0;
  }

  #pass(call: Recorded): void {
    this.#isInNewItem = false;
    this.returned = call;
    this.session.turns.advance(call.order);
  }

  #return(gate: Gate): void {
    if (!this.#isInOrder(gate)) this.#noteMissingRival(gate);
    this.#pass(gate.recorded!);
    this.gates.delete(gate);
    gate.resolve();
  }

  /** `next` is the first ended call that waits. */
  async #onStall(next: Gate | undefined): Promise<void> {
    const missing = this.#missingBefore(next);
    // An operator lets the job proceed.
    if (!this.patience) return this.#skip(missing);
    const items = this.#hints.hasOtherOrder ? this.#findOtherItems(next) : [];
    if (items.length > 0) return next ? this.#return(next) : this.#admit(items);
    const required = missing.filter((span) => this.#isRequired(span));
    const maySkip = required.length === 0 && missing.length > 0;
    if (!next && !maySkip) return this.#onBlocked(this.patience, required);

    if (await this.#waitFor(missing, next)) return;
    if (this.#findOtherItems(next).length > 0) return;
    if (maySkip) this.#skip(missing);
    else this.#relax(next!);
  }

  /**
   * Reports whether a branch has moved. A call waits for another one in vain only once in a delivery.
   * It diverges if it could not wait out a race's timer.
   */
  async #waitFor(missing: Span[], gate: Gate | undefined): Promise<boolean> {
    const { stalled } = this.#hints;
    const absent = (gate && stalled.get(gate.wanted)) ?? new Set<string>();
    if (missing.every(({ call }) => absent.has(call.key))) return false;
    const patience = this.patience!;
    // A late call may follow a timer, which began at some time since the start of its run. Waiting
    // that long at each stall would take too long, so later ones count from the waiting call.
    const own = this.#hasStalled || patience.isAtLimit ? gate?.recorded?.step.facts : undefined;
    const timerOf = ({ facts: { late, elapsed_ms = 0, resumed } }: Span) =>
      late ? elapsed_ms - ((own?.resumed === resumed && own?.elapsed_ms) || 0) : 0;
    const timerMillis = Math.max(0, ...missing.map(timerOf));
    const racing = missing.filter(mayRace);
    const mayBeRace = racing.length > 0;
    const millis = patience.allow(timerMillis, !mayBeRace, this.#hasStalled);
    if (await this.#wait(millis, mayBeRace)) return true;
    // Both outcomes of a race may make the same calls, so nothing would show another winner.
    if (mayBeRace && millis < timerMillis)
      throw this.diverge(this.#explain(racing), undefined, true);
    this.#hasStalled = true;
    if (!gate) return false;
    for (const { call } of missing) absent.add(call.key);
    stalled.set(gate.wanted, absent);
    this.#hints.stalledMillis += millis;
    this.#mustRerun = true;
    return false;
  }

  /** Lets calls run before the replay has ended. The missing ones stay missing. */
  #admit(gates: Gate[]): void {
    this.#rerunIfDisturbed();
    if (this.session.isDry) throw this.stop(new PlaceReached());
    this.#isInNewItem = true;
    this.release(gates);
  }

  /** Its branches may take a semaphore in another order, or their pool may have shrunk. */
  #relax(gate: Gate): void {
    this.#relaxedUntil = this.#timeline.endOfGroup(orderOf(gate));
  }

  /** Only calls that would record something wait. They may hold a semaphore that others need. */
  async #onBlocked(patience: Patience, required: Span[]): Promise<void> {
    this.#rerunIfDisturbed();
    const missing = [...this.#missing.values()];
    const cleared = [...this.gates].filter(({ wanted }) => this.#hints.probed.has(wanted));
    if (cleared.length > 0) {
      for (const gate of cleared) if (await this.#waitForRivals(gate)) return;
      for (const gate of cleared) this.#noteMissingRival(gate);
      this.#rerunIfDisturbed();
      this.#hasCleared = true;
      return this.release(cleared);
    }
    if (await this.#wait(patience.allow(latestOf(missing), false))) return;
    if (this.#findOtherItems(undefined).length > 0) return;
    const mayBeShuffled = this.#loops?.hasUnprovenItem && !this.session.turns.hasBranches;
    if (mayBeShuffled && this.#hints.redraws++ < redrawsMax) throw this.#rerun();
    const mayProbe = this.#hasCleared || this.#hints.probedAt < this.#resumed;
    this.#hints.probedAt = this.#resumed;
    this.#problem = this.#explain(required);
    const hasBranches =
      this.session.turns.hasBranches ||
      missing.some(({ overlaps, facts }) => overlaps ?? facts.parallel ?? facts.late);
    this.isProbing = hasBranches && mayProbe && [...this.gates].some(({ isEnd }) => !isEnd);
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
    if (decidesRace && !this.session.isDry) return this.#sleep(millis);
    const [missing] = this.#missing.keys();
    const [gate] = this.gates;
    return this.patience!.waitAt(`${missing} ${gate?.wanted} ${this.isProbing}`, millis, signal);
  }

  #sleep(millis: number): Promise<boolean> {
    return this.patience!.sleep(millis, this.session.host?.controller.signal);
  }

  /** Returns the waiting calls for which only other items of their loop are missing. */
  #findOtherItems(next: Gate | undefined): Gate[] {
    const missing = this.#missingBefore(next).map(({ call }) => call);
    if (missing.length === 0 || (!next && this.patches.unasked.size > 0)) return [];
    const recorded = this.#timeline.spans.map(({ call }) => call);
    this.#loops ??= new Loops(this.session.delivery.value, this.#saved, recorded, this.#requested);
    const gates = (next ? [next] : [...this.gates]).filter(({ wanted }) => {
      const call = this.#requested.findLast((each) => describeCall(each) === wanted);
      return call && this.#loops!.mayOvertake(call, missing);
    });
    this.#hints.hasOtherOrder ||= gates.length > 0;
    return gates;
  }

  #isRequired(span: Span): boolean {
    return isRequired(span) || (span.order > this.#firstNewAt && isRepeatable(span.call));
  }

  /** The note keeps later runs from waiting for them, and new calls from overlapping them. */
  #skip(spans: Span[]): void {
    for (const { call } of spans) {
      this.#missing.delete(call.key);
      this.session.notebook.add(`skipped:${call.key}`, true);
    }
  }

  /** A race may have another winner in this run, so none of its calls may proceed. */
  #rerunIfDisturbed(): void {
    const hasRunCleared = this.#hasCleared && this.session.turns.clock > this.#resumed;
    if (this.#mustRerun || hasRunCleared) throw this.#rerun();
    // Returning a call out of order is the last resort.
    for (const order of this.#overtaken) this.#hints.overtaken.add(order);
    if (this.#overtaken.size > 0) throw this.#rerun();
    if (!this.#disorder) return;
    // Slow code behind a semaphore looks the same as a race, and must not be held.
    this.session.strictness.warn({
      place: "the order of a replay",
      problem: `${this.#disorder}, so a native race between them could get another winner`,
      cure: "move slow code into a step, and use a step's timeout in place of a race",
    });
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
const mayRace = ({ facts, overlaps }: Span): boolean =>
  facts.late === true && overlaps !== undefined;

const latestOf = (spans: Span[]): number =>
  Math.max(0, ...spans.map(({ facts }) => facts.elapsed_ms ?? 0));
