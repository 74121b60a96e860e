import { performance } from "node:perf_hooks";
import { failuresOf } from "../common/delivery.js";
import { Patches } from "./patches.js";
import { Patience, type ReplayOptions } from "./patience.js";
import {
  describeCall,
  endedBefore,
  findRivals,
  hasSlowBranch,
  isPast,
  isRepeatable,
  isWait,
  keyOf,
  listCalls,
  promptMillis,
  type Recorded,
} from "./place.js";
import { Diverged, PlaceReached, type Session } from "./session.js";
import type { Call, Saved } from "./store.js";

/** A call that waits for the replay. */
interface Gate {
  /** Such as `the step "pay"`, or `to return`. */
  wanted: string;
  /** A new call has none. */
  recorded: Recorded | undefined;
  /** The saved call that had returned last when this one was made. */
  after: Recorded | undefined;
  /** It is the end of the handler, which comes after all calls. */
  isEnd: boolean;
  resolve(value?: Promise<void>): void;
  reject(error: unknown): void;
}

const linesMax = 1000;
const namedMax = 5;
/** Above every order of the broker. */
const unordered = 2 ** 32;

/**
 * Brings a run back to its place, where the last run stopped.
 *
 * 1. Until then saved calls return in the order in which they ended, and all others wait.
 * 2. A checked run that cannot get there has diverged, and has recorded nothing.
 * 3. Any other run goes on at its first new call. It keeps rule 1 only for a chunk, because
 *    workflows that began under 0.6.0 may have named their steps after the order of the code.
 */
export class Replay {
  readonly patches: Patches;
  /** The run has not come back to its place. */
  isReplaying = false;
  /** Calls that would record something wait. That outlasts the replay for a patch or a rival. */
  isGated = false;
  /** Saved calls return in the order in which they ended, and not as the code asks for them. */
  isOrdered = false;
  /** Is called when calls need no longer wait. Without an order, at each call after the replay. */
  onOpen: (() => void) | undefined;
  readonly #session: Session;
  readonly #options: ReplayOptions;
  readonly #gates = new Set<Gate>();
  #calls = new Map<string, Recorded>();
  #place: Recorded[] = [];
  readonly #unasked = new Set<Recorded>();
  /** The calls with an order that are still to return before the place, last first. */
  #expected: Recorded[] = [];
  #placeOrder = Infinity;
  /** The place has returned sooner than at first. Without these calls, it may have won a race. */
  #rivals: Recorded[] = [];
  #returned: Recorded | undefined;
  /** Only a checked run has it. */
  #patience: Patience | undefined;
  #hasWaitedInVain = false;
  /** A call has come later than a turn of the event loop after the saved one before it. */
  #hasSlowCode = false;
  #isMoving = false;
  #hasNewCall = false;
  #withheld: (() => void)[] = [];
  /** The run is not checked, but a check would have had a place to compare. */
  #mayWarn = false;
  /** What the run wanted before it had asked for any call of its place. */
  #firstNew: string | undefined;

  constructor(session: Session, options: ReplayOptions) {
    this.#session = session;
    this.#options = options;
    this.patches = new Patches(session);
    session.setChecked(options.isChecked);
  }

  /** A call that does not fit what was saved would hold the job. */
  get isChecking(): boolean {
    return this.isGated && this.#patience !== undefined;
  }

  /** When the saved call ended that has returned last. */
  get time(): string {
    return this.#returned?.time ?? "";
  }

  /** The run has not asked for all calls of its place. */
  get hasMissedPlace(): boolean {
    return this.#place.some((call) => this.#unasked.has(call));
  }

  /** The handler is in code that an earlier run has passed. Without the gates, its calls tell. */
  get isRepeating(): boolean {
    if (this.isGated) return this.isReplaying;
    return this.isReplaying && !this.#hasNewCall && this.hasMissedPlace;
  }

  stoppedAtWait(name: string): boolean {
    return this.#place.some((call) => call.name === name && call.call === "wait");
  }

  /** Takes what earlier runs have left, before the handler's first call goes on. */
  begin(saved: Saved): void {
    const session = this.#session;
    const { retiredPatches } = this.#options;
    this.patches.load(saved.proceeds ? saved.patches.map(waive) : saved.patches, retiredPatches);
    // Otherwise code from before the deploy that added the check and a patch would mix both paths.
    if (this.patches.unasked.size > 0) session.setChecked(true);
    const isChecked = (session.isChecked || session.isDry) && !saved.proceeds;

    this.#calls = listCalls(saved);
    const calls = [...this.#calls.values()];
    this.#place = calls.filter(({ isPlace }) => isPlace);
    const { host } = session;
    if (isChecked) {
      this.#patience = new Patience(
        this.#options,
        saved.holds,
        this.#describePlace(),
        host?.search,
      );
    }
    this.#placeOrder = Math.min(...this.#place.map(({ order }) => order ?? Infinity));
    this.#expected = calls.filter((call) => call.order && this.#isBeforePlace(call));
    this.#expected.sort((a, b) => b.order! - a.order!);
    // A set does not say whether a run has asked for its result.
    for (const call of calls) {
      if (call.call !== "result" || call.isEnded || call.isPlace) this.#unasked.add(call);
    }
    this.isReplaying = this.#place.length > 0;
    this.#mayWarn = this.isReplaying && !isChecked && !saved.proceeds && saved.place !== undefined;
    // After a failure the handler may have written a chunk while other branches still waited.
    const mayRepeatChunk = saved.hasChunks && calls.some(({ step }) => step.state === "caught");
    const needsOrder = isChecked || session.isChecked || mayRepeatChunk;
    const { unasked, retiredEarly } = this.patches;
    this.isGated = (this.isReplaying && needsOrder) || unasked.size > 0 || Boolean(retiredEarly);
    this.isOrdered = this.isGated || needsOrder;
    session.turns.hasChunks ||= saved.hasChunks;
  }

  /** Returns a promise if the call must wait for its turn, or for the end of the replay. */
  ask(call: Call): Promise<void> | undefined {
    const recorded = this.#calls.size > 0 ? this.#calls.get(keyOf(call)) : undefined;
    this.#hasNewCall ||= !recorded;
    if (recorded) this.#unasked.delete(recorded);
    else if (this.#mayWarn) this.#noteNew(describeCall(call));
    if (this.isGated && (this.isReplaying || !recorded?.isEnded)) {
      return this.#gate(describeCall(call), recorded, false);
    }
    if (!this.isOrdered) {
      if (recorded?.isEnded) this.#returned = recorded;
      if (!this.isRepeating) this.onOpen?.();
    }
    if (this.#rivals.length > 0) this.#patience?.onMove();
    const { turns } = this.#session;
    const hasTurn = recorded?.order && turns.isOn && turns.hasBranches;
    return hasTurn ? this.#session.track(turns.at(recorded.order!)) : undefined;
  }

  /** Like `ask`, for a restart and for an end of the handler that would be the job's. */
  askToEnd(wanted: string): Promise<void> | undefined {
    if (this.#mayWarn) this.#noteNew(wanted);
    if (!this.isOrdered) this.onOpen?.();
    return this.isGated ? this.#gate(wanted, undefined, true) : undefined;
  }

  /** The handler has thrown an error that will be retried. */
  onFailure(): void {
    if (!this.isOrdered) this.onOpen?.();
  }

  patched(name: string): boolean {
    this.#patience?.onMove();
    return this.patches.ask(name, this.isReplaying);
  }

  /** Keeps back a line of the log that an earlier run has written, and reports whether it has. */
  withholds(write: () => void): boolean {
    if (!this.isReplaying || !this.#session.isChecked) return false;
    if (this.#withheld.length < linesMax) this.#withheld.push(write);
    return true;
  }

  /** Ends a checked run, and returns its error. */
  diverge(problem: string, cure?: string): Error {
    const { isReplaying } = this;
    const place = this.#describePlace();
    return this.#stop(
      new Diverged(
        isReplaying ? `${problem}, but the last run stopped at ${place}` : problem,
        this.#options.version,
        this.#dependsOnTiming(),
        this.#patience?.onDiverged(),
        cure,
      ),
    );
  }

  /** The handler has ended. Writes the lines of a run that has missed its place. */
  end(): void {
    this.isReplaying = false;
    for (const write of this.#withheld.splice(0)) write();
    this.#patience?.onMove();
  }

  /** Warns at the end of a run without the check, if the check would have held its job. */
  warnOfNewPath(hasReturned: boolean): void {
    if (this.#firstNew && this.#wouldBeHeld(hasReturned)) {
      this.#session.strictness.warn({
        place: `the run wants ${this.#firstNew}`,
        problem:
          `it is not back at ${this.#describePlace()}, where the last run stopped, ` +
          "so a change of the code has sent the workflow down another path",
        cure: "set checkReplay: true, which holds such a job",
      });
    }
  }

  /** A timer makes no call, so a race against one need not show as branches. */
  #dependsOnTiming(): boolean {
    if (this.#session.turns.hasBranches || this.#hasSlowCode) return true;
    const last = this.#returned;
    if (!last) return false;
    return [...this.#unasked].some((call) => call.step.failures || !isPast(last, call));
  }

  #noteNew(wanted: string): void {
    if (this.#place.every((call) => this.#unasked.has(call))) this.#firstNew ??= wanted;
  }

  /**
   * A run without the check does not wait for slow branches. After a crash, unchanged code may
   * therefore make a new call first.
   */
  #wouldBeHeld(hasReturned: boolean): boolean {
    const { strictness, delivery, turns } = this.#session;
    if (!strictness.isStrict) return false;
    const missed = this.#place.filter((call) => this.#unasked.has(call));
    if (hasReturned && missed.length > 0) return true;
    const mayHaveCrashed =
      failuresOf(delivery) > 0 || this.#place.some((call) => call.isEnded && !isWait(call));
    return !mayHaveCrashed && (missed.length === this.#place.length || !turns.hasBranches);
  }

  #gate(wanted: string, recorded: Recorded | undefined, isEnd: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#gates.add({ wanted, recorded, isEnd, after: this.#returned, resolve, reject });
      if (!recorded) this.#patience?.search?.onNew(wanted);
      this.#patience?.onMove();
      if (this.#isMoving) return;
      this.#hasSlowCode ||= this.#returned !== undefined;
      void this.#moveAll();
    });
  }

  async #moveAll(): Promise<void> {
    const session = this.#session;
    this.#isMoving = true;
    try {
      await session.untilIdle();
      while (this.#gates.size > 0) {
        session.throwIfEnded();
        this.#checkRetiredPatches();
        await (this.isReplaying ? this.#move() : this.#awaitUnasked());
        if (this.isGated) await session.untilIdle();
      }
    } catch (error) {
      this.#rejectAll(error);
    }
    this.#isMoving = false;
  }

  /** The steps need not show that the job is on an old path, so this comes before them. */
  #checkRetiredPatches(): void {
    const name = this.patches.retiredEarly;
    if (name === undefined) return;
    const problem = `the run needs the old path of the patch "${name}", which was retired too early`;
    const cure = "Use the code with job.patched() until no job is on the old path.";
    throw this.#stop(new Diverged(problem, this.#options.version, false, undefined, cure));
  }

  /** All branches rest, or are in slow code. Lets one go on, or ends the replay. */
  async #move(): Promise<void> {
    const gates = [...this.#gates];
    const saved = gates.filter(({ recorded }) => recorded && this.#isBeforePlace(recorded));
    const due = this.#findDue(saved);
    if (due) return this.#return(due);
    const problem = this.#findProblem(gates);
    const isComplete = this.#unasked.size === 0 && this.#expected.length === 0;
    if (!problem && isComplete) return this.#arrive();

    const next = earliest(saved);
    const patience = this.#patience;
    const signal = this.#session.host?.controller.signal;
    const restBegan = performance.now();
    const goesOn = next !== undefined || !problem;
    // A deploy may have removed a step from a loop, so one wait in vain must do for all gaps.
    const skipsGap = goesOn && this.#hasWaitedInVain && !patience?.search;
    if (patience && !skipsGap) {
      const missing = this.#expected.at(-1) ?? this.#unasked.values().next().value;
      const stall = [missing && keyOf(missing), ...gates.slice(0, namedMax).map((g) => g.wanted)];
      if (await patience.wait(stall.join(), goesOn, signal)) return;
      this.#hasWaitedInVain = true;
    }
    if (next) return this.#return(next);
    if (problem && patience) throw this.diverge(problem);
    // A dry run runs no step, so it cannot run that of another winner.
    if (!patience || this.#session.isDry) return this.#arrive();
    await this.#arriveWithGaps(patience, performance.now() - restBegan);
  }

  /** The unasked calls may be those of a race's winner, so they get more time first. */
  async #arriveWithGaps(patience: Patience, restedMillis: number): Promise<void> {
    const { turns, host } = this.#session;
    const calls = [...this.#calls.values()];
    const isAtStep = this.#place.every(({ call, isEnded }) => call === "step" && isEnded);
    // A timer gets the time that the steps took.
    const { rivals, sparedMillis } = findRivals(isAtStep ? calls : [], this.#unasked);
    const wantedMillis = Math.max(sparedMillis, turns.hasBranches ? promptMillis : 0);
    const millis = Math.min(wantedMillis, patience.longest(true));
    const left = millis - restedMillis;
    if (left > 0 && (await patience.sleep(left, host?.controller.signal))) return;

    if (!patience.hasTriedAll && hasSlowBranch(calls, this.#unasked, turns.hasBranches)) {
      this.#rivals = [...this.#unasked].filter(isRepeatable);
    } else if (millis < sparedMillis) {
      this.#rivals = rivals;
    }
    this.#arrive();
  }

  /** Returns the saved call that need not wait for a missing one. */
  #findDue(saved: Gate[]): Gate | undefined {
    if (this.#patience?.schedule === "hasty") {
      const search = this.#unasked.size > 0 ? this.#patience.search : undefined;
      return earliest(saved.filter(({ wanted }) => !search?.keeps(wanted)));
    }
    const nextOrder = this.#expected.at(-1)?.order ?? Infinity;
    // With branches, a checked run gives a wait its order before it goes on. So a wait that has
    // none has probably ended since, and must not overtake the calls that went on without it.
    const mayBeNews = this.#patience !== undefined && this.#session.turns.hasBranches;
    return (
      earliest(saved.filter(({ recorded }) => (recorded!.order ?? NaN) <= nextOrder)) ??
      earliest(
        saved.filter(({ recorded }) => !recorded!.order && !(mayBeNews && isWait(recorded!))),
      )
    );
  }

  async #return(gate: Gate): Promise<void> {
    const call = gate.recorded!;
    if (this.#patience && this.#unasked.size > 0) {
      const gap = Date.parse(call.time) - Date.parse(this.#returned?.time ?? "");
      const took = gap >= 0 ? gap : (call.step.duration_ms ?? 0);
      await this.#patience.pause(this.#calls.size, took);
    }
    while ((this.#expected.at(-1)?.order ?? Infinity) <= (call.order ?? 0)) this.#expected.pop();
    this.#returned = call;
    this.#patience?.search?.onReturn(gate.wanted);
    this.#gates.delete(gate);
    gate.resolve();
  }

  /** Says why the replay cannot end now. */
  #findProblem(gates: Gate[]): string | undefined {
    const fresh = gates.filter(({ recorded }) => !recorded);
    const unasked = [...this.#unasked];
    // The handler is about to get a failure, after which it need not care for the other branches.
    const hasFailure = gates.some(({ recorded }) => recorded?.step.state === "failed");
    const missed = unasked.find((call) => call.isPlace && (isWait(call) || !hasFailure));
    if (missed) {
      const wanted = fresh[0] ?? gates.find(({ recorded }) => !recorded?.isPlace);
      return wanted
        ? `the run wants ${wanted.wanted}`
        : `the run has left out ${describeCall(missed)}`;
    }
    const dropped = unasked.find(isOpenWait);
    if (dropped) return `the run has left out ${describeCall(dropped)}, which is still open`;
    // Another branch has reached the place. This one may have a new name for what it has done.
    const isHasty = this.#patience?.schedule === "hasty";
    for (const { wanted, after } of fresh.filter(({ isEnd }) => !isEnd)) {
      const replaced = unasked.find(
        (call) => isRepeatable(call) && (isHasty || !after || !isPast(call, after)),
      );
      if (replaced) return `the run wants ${wanted} in place of ${describeCall(replaced)}`;
    }
    return undefined;
  }

  #arrive(): void {
    this.isReplaying = false;
    this.#withheld = [];
    if (this.patches.unasked.size === 0 && this.#rivals.length === 0) return this.#open();
    // A patch may lie behind the place, and a rival may need a semaphore that the place holds.
    this.#release([...this.#gates].filter(({ recorded }) => recorded?.isEnded));
  }

  async #awaitUnasked(): Promise<void> {
    const [patch] = this.patches.unasked;
    const rival = this.#rivals.find((call) => this.#unasked.has(call));
    if (patch === undefined && !rival) return this.#open();
    const [first] = this.#gates;
    const problem = rival
      ? `the run wants ${first!.wanted} and has left out ${describeCall(rival)}, so a race may ` +
        `have another winner; the last run stopped at ${this.#describePlace()}`
      : `the run wants ${first!.wanted} without asking for the patch "${patch}", whose new path ` +
        "an earlier run has taken (if you have removed that patch, list it in retiredPatches)";
    if (await this.#patience!.wait(problem, false, this.#session.host?.controller.signal)) return;
    throw this.diverge(problem);
  }

  #open(): void {
    if (this.#session.isDry) throw this.#stop(new PlaceReached());
    this.isGated = false;
    this.onOpen?.();
    this.#release([...this.#gates]);
  }

  #release(gates: Gate[]): void {
    const session = this.#session;
    for (const gate of gates.toSorted((a, b) => compare(timeOf(a), timeOf(b)))) {
      const { recorded, isEnd } = gate;
      const hasTurn = isEnd || (session.turns.hasBranches && recorded?.isEnded);
      const order = recorded ? (recorded.order ?? unordered) : 2 * unordered;
      this.#gates.delete(gate);
      gate.resolve(hasTurn ? session.track(session.turns.at(order)) : undefined);
    }
  }

  #stop(end: Error): Error {
    const error = this.#session.stop(end);
    this.#rejectAll(error);
    return error;
  }

  #rejectAll(error: unknown): void {
    for (const gate of this.#gates) gate.reject(error);
    this.#gates.clear();
  }

  #isBeforePlace({ isEnded, isPlace, order = 0 }: Recorded): boolean {
    return isEnded && !isPlace && order < this.#placeOrder;
  }

  #describePlace(): string {
    const named = this.#place.slice(0, namedMax).map(describeCall).join(" and ");
    const further = this.#place.length - namedMax;
    return further > 0 ? `${named} and ${further} more` : named;
  }
}

const isOpenWait = ({ call, isEnded }: Recorded): boolean => call === "wait" && !isEnded;

const timeOf = ({ recorded }: Gate): string => recorded?.time ?? "";

const waive = <T>(patch: T): T => ({ ...patch, waived: true });

const compare = (a: string, b: string): number => Number(a > b) - Number(a < b);

function earliest(gates: Gate[]): Gate | undefined {
  let first = gates[0];
  for (const gate of gates) if (!endedBefore(first!.recorded!, gate.recorded!)) first = gate;
  return first;
}
