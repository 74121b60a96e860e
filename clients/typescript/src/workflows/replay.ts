import type { Patches } from "./patches.js";
import type { Patience } from "./patience.js";
import { describeCall, listCalls, type Recorded } from "./place.js";
import { Diverged, PlaceReached, type Session } from "./session.js";
import type { Call, Facts, Saved } from "./store.js";

/** A call that waits for the replay. */
export interface Gate {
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

/** Returns the facts of when a call was made. Call it once the failures before it are saved. */
export type Stamp = () => Facts;

const linesMax = 1000;
export const namedMax = 5;
/** Above every order of the broker. */
const unordered = 2 ** 32;

/**
 * Brings a run back to its place, where the last run stopped. Until then each call waits at a gate,
 * and a subclass decides which gate opens next. A checked run that cannot get there has diverged.
 */
export abstract class Replay {
  /** The run has not come back to its place. */
  isReplaying = false;
  /** Calls that would record something wait. That outlasts the replay for a missing patch. */
  isGated = false;
  /** Saved calls return in the order in which they ended, and not as the code asks for them. */
  isOrdered = false;
  /** Each is called when calls need no longer wait. Without an order, at each call after that. */
  readonly onOpen: (() => void)[] = [];
  place: Recorded[] = [];
  /** New calls fail, to see what the code asks for without them. */
  isProbing = false;
  /** Says what the replay has assumed about missing calls. See GuessingSequencer. */
  guess: string | undefined;
  protected readonly session: Session;
  protected readonly patches: Patches;
  protected readonly gates = new Set<Gate>();
  protected calls = new Map<string, Recorded>();
  protected readonly unasked = new Set<Recorded>();
  protected returned: Recorded | undefined;
  /** Only a checked run has it. */
  protected abstract patience: Patience | undefined;
  protected isMoving = false;
  protected withheld: (() => void)[] = [];

  constructor(session: Session, patches: Patches) {
    this.session = session;
    this.patches = patches;
  }

  /** A call that does not fit what was saved would hold the job. */
  get isChecking(): boolean {
    return this.isGated && this.patience !== undefined;
  }

  /** When the saved call ended that has returned last. */
  get time(): string {
    return this.returned?.time ?? "";
  }

  /** The run has not asked for all calls of its place. */
  get hasMissedPlace(): boolean {
    return this.place.some((call) => this.unasked.has(call));
  }

  /** The handler is in code that an earlier run has passed. */
  get isRepeating(): boolean {
    return this.isReplaying;
  }

  /** Takes what earlier runs have left, before the handler's first call goes on. */
  begin(saved: Saved): void {
    const { session, patches } = this;
    const answers = saved.proceeds ? saved.patches.map(waive) : saved.patches;
    patches.load(answers, session.options.retiredPatches);
    // Otherwise code from before the deploy that added the check and a patch would mix both paths.
    if (patches.unasked.size > 0) session.setChecked(true);
    this.calls = listCalls(saved);
    this.place = [...this.calls.values()].filter(({ isPlace }) => isPlace);
    this.isReplaying = this.place.length > 0;
    this.isGated = patches.unasked.size > 0 || Boolean(patches.retiredEarly);
    session.turns.hasChunks ||= saved.hasChunks;
  }

  /** Notes when the handler makes a call, if this replay records that. */
  stamp?(): Stamp;

  /** Returns a promise if the call must wait for its turn, or for the end of the replay. */
  abstract request(call: Call): Promise<void> | undefined;

  /** Like `request`, if a saved call can return immediately. Otherwise it reports false. */
  recall?(call: Call): boolean;

  /** Reports whether a wait that has ended without an order must get one before it returns. */
  abstract get ordersWaits(): boolean;

  /** Like `request`, for a restart and for an end of the handler that would be the job's. */
  requestEnd(wanted: string): Promise<void> | undefined {
    return this.isGated ? this.gate(wanted, undefined, true) : undefined;
  }

  /** Like `requestEnd`, for an error that will be retried. */
  abstract requestFailure(): Promise<void> | undefined;

  /** Warns at the end of a run without the check, if the check would have held its job. */
  warnOfNewPath?(hasReturned: boolean, wasToldFailure: boolean): void;

  patched(name: string): boolean {
    this.patience?.onMove();
    return this.patches.ask(name, this.isReplaying);
  }

  /** Keeps back a line of the log that an earlier run has written, and reports whether it has. */
  withholds(write: () => void): boolean {
    if (!this.isReplaying || !this.session.isChecked) return false;
    if (this.withheld.length < linesMax) this.withheld.push(write);
    return true;
  }

  /** Ends a checked run, and returns its error. The last two arguments are those of Diverged. */
  diverge(problem: string, cure?: string, dependsOnTiming = false, hint?: object): Error {
    if (this.isReplaying) problem += `, but the last run stopped at ${this.describePlace()}`;
    return this.stop(
      new Diverged(problem, this.session.options.version, dependsOnTiming, hint, cure),
    );
  }

  /** The handler has ended. Writes the lines of a run that has missed its place. */
  end(): void {
    this.isReplaying = false;
    for (const write of this.withheld.splice(0)) write();
    this.patience?.onMove();
  }

  protected gate(wanted: string, recorded: Recorded | undefined, isEnd: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      this.gates.add({ wanted, recorded, isEnd, after: this.returned, resolve, reject });
      this.patience?.onMove();
      if (!this.isMoving) void this.#moveAll();
    });
  }

  /** All branches rest, or are in slow code. Lets one go on, waits for one, or ends the replay. */
  protected abstract move(): Promise<void>;

  async #moveAll(): Promise<void> {
    const { session } = this;
    this.isMoving = true;
    try {
      await session.untilIdle();
      while (this.gates.size > 0 || this.isProbing) {
        session.throwIfEnded();
        this.#checkRetiredPatches();
        await this.move();
        if (this.isGated) await session.untilIdle();
      }
    } catch (error) {
      this.#rejectAll(error);
    }
    this.isMoving = false;
  }

  /** The steps need not show that the job is on an old path, so this comes before them. */
  #checkRetiredPatches(): void {
    const name = this.patches.retiredEarly;
    if (name === undefined) return;
    const problem = `the run needs the old path of the patch "${name}", which was retired too early`;
    const cure = "Use the code with job.patched() until no job is on the old path.";
    throw this.stop(new Diverged(problem, this.session.options.version, false, undefined, cure));
  }

  protected open(): void {
    if (this.session.isDry) throw this.stop(new PlaceReached());
    this.isGated = false;
    for (const listener of this.onOpen) listener();
    this.release([...this.gates]);
  }

  protected release(gates: Gate[]): void {
    const { session } = this;
    for (const gate of gates.toSorted((a, b) => compare(timeOf(a), timeOf(b)))) {
      const { recorded, isEnd } = gate;
      const hasTurn = isEnd || (session.turns.hasBranches && recorded?.isEnded);
      const order = recorded ? (recorded.order ?? unordered) : 2 * unordered;
      this.gates.delete(gate);
      gate.resolve(hasTurn ? session.track(session.turns.at(order)) : undefined);
    }
  }

  protected stop(end: Error): Error {
    const error = this.session.stop(end);
    this.#rejectAll(error);
    return error;
  }

  #rejectAll(error: unknown): void {
    for (const gate of this.gates) gate.reject(error);
    this.gates.clear();
  }

  protected describePlace(): string {
    const named = this.place.slice(0, namedMax).map(describeCall).join(" and ");
    const further = this.place.length - namedMax;
    return further > 0 ? `${named} and ${further} more` : named;
  }

  protected describeMissingPatch(wanted: string): string {
    const [patch] = this.patches.unasked;
    return (
      `the run wants ${wanted} without asking for the patch "${patch}", whose new path ` +
      "an earlier run has taken (if you have removed that patch, list it in retiredPatches)"
    );
  }
}

const timeOf = ({ recorded }: Gate): string => recorded?.time ?? "";

const waive = <T>(patch: T): T => ({ ...patch, waived: true });

const compare = (a: string, b: string): number => Number(a > b) - Number(a < b);
