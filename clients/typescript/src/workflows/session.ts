import { performance } from "node:perf_hooks";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Reject, Suspended } from "../common/control.js";
import type { Delivery } from "../common/delivery.js";
import type { Rules } from "../common/edition.js";
import {
  invalid,
  InvalidError,
  MortarMQError,
  needsNewerBroker,
  UnavailableError,
} from "../common/errors.js";
import { markAsMistake } from "../common/mistakes.js";
import type { Encoded } from "../common/payload.js";
import type { RunClock } from "../common/run-clock.js";
import type { Strictness } from "../common/strictness.js";
import { isForeign } from "../transport/transport.js";
import type { ReplayCache } from "./cache.js";
import { Grace } from "./grace.js";
import { Notebook } from "./notebook.js";
import {
  tryMillis,
  type Answer,
  type Change,
  type Notes,
  type RetriedStep,
  type Store,
} from "./store.js";
import { Turns, type Start } from "./turns.js";
import { allowUnhandled } from "./unawaited.js";
import { StreamWriter } from "./writer.js";

/** What a task says about the runs of its jobs. */
export interface ReplayOptions {
  rules: Rules;
  /** Then a rule that is off was turned off on purpose. */
  hasEdition?: boolean;
  retiredPatches: readonly string[];
  retiredCalls?: readonly { pattern: string; names: RegExp }[];
  timeoutMillis?: number;
  /** Of the app. */
  version?: string;
  /** By its description: how long a run has waited at a stall in vain, and until when that holds. */
  stalls: Map<string, { millis: number; until: number }>;
}

/** What `app.testing()` changes about a run. */
export interface TestControl {
  /** The waits that the test has skipped so far. */
  readonly skippedMillis: number;
  /** With the rule `replayInTests`: makes the test run the job again as soon as this run has ended. */
  replay?(): void;
}

/** What a workflow needs of the attempt that runs it. */
export interface Host extends Start {
  /** By `performance.now()`. */
  readonly began: number;
  readonly cache: ReplayCache | undefined;
  /** A call that has read the job's signal has returned. Throws if its result must be discarded. */
  checkInterrupted(): void;
  /** Why the job's signal has aborted. */
  readonly reason: MortarMQError | undefined;
  /** The handler has returned, and the job is done. */
  readonly isDone: boolean;
  abort(code: "JOB_CANCELLED" | "LEASE_LOST", message: string): void;
  /** Writes to the worker's log, and to that of the run. */
  warn(message: string): void;
  log(level: "info", text: string): void;
  /** The first call has begun, or the steps that a timeout would fail have changed. */
  onSteps(running: RetriedStep[]): void;
  /** Says whether the failure of this run would count against a step, and not the job. */
  onFailedStep(hasFailedStep: boolean): void;
  /** Only a timeout makes the clock, so that other jobs pay nothing. */
  readonly clock?: RunClock;
  useClock(): RunClock;
  /** It is there if the task has a timeout. */
  readonly timeout?: {
    time(step: string, call: () => Promise<unknown>): Promise<unknown>;
    renew(): void;
  };
  /** A request is about to be sent that may void the receipt. Returns the run's log for it. */
  onWait(): string | undefined;
  /** Checks the arguments of a restart, and returns the job's new value. */
  encodeArguments(args: unknown): Promise<Encoded>;
  /** Reports whether the task's options make the error of the job, or of a step, final. */
  rejects(error: unknown, step?: RetriedStep): boolean;
  /** The same for a timeout. */
  isTimeoutFinal(step?: RetriedStep): boolean;
  readonly options: { atMostOnce?: boolean };
  /** Its signal aborts with the `reason`. */
  readonly controller: AbortController;
  /** The run ends at its place, and changes nothing. */
  readonly isDry: boolean;
  readonly test?: TestControl;
  /** That of the Diverged which has asked for this run. */
  readonly hint: object | undefined;
  /** Stops waiting for the handler. */
  cutOff?: (error?: Error) => void;
}

/** Ends a run whose job goes back, and loses no attempt. To its handler that is one more wait. */
export class GivenBack extends Suspended {}

/** The broker has no room for what the run would save. */
export class NoRoom extends GivenBack {
  override name = "NoRoom";
}

/** The task has `checkReplay`, and the broker cannot keep a place. */
export class NoPlace extends GivenBack {
  override name = "NoPlace";

  constructor() {
    super(
      "checkReplay needs a broker with format version 8: upgrade the broker and raise " +
        "its format version, or remove the option",
    );
    this.stack = `${this.name}: ${this.message}`;
  }
}

const pathCure =
  "If a deploy has changed the workflow, roll it back, or put the change behind job.patched().\n" +
  '  To let the job go on under the new code, run "mortarmq jobs proceed".\n' +
  "  If the code is unchanged, something outside its steps differs between runs, such as " +
  "a query or the time: put that into a step.";
export const misfitCure =
  "Use code that accepts what is saved: for example, give a new field a default.";

/** Ends a checked run that cannot come back to its place. Its job is held. */
export class Diverged extends Suspended {
  override name = "Diverged";
  /** What the run wanted, and where it should have got. */
  readonly problem: string;
  readonly cure: string;
  /** At a later offer the same code may get there. */
  readonly dependsOnTiming: boolean;
  /** What the replay has learned, if the job should run again with that before it is held. */
  readonly hint: object | undefined;

  constructor(
    problem: string,
    version: string | undefined,
    dependsOnTiming: boolean,
    hint?: object,
    cure = pathCure,
  ) {
    const worker = version ? `the version "${version}"` : "no version";
    super(`the replay has diverged: ${problem}. This worker has ${worker}.\n  ${cure}`);
    this.problem = problem;
    this.cure = cure;
    this.dependsOnTiming = dependsOnTiming;
    this.hint = hint;
    // The stack would show only the library.
    this.stack = `${this.name}: ${this.message}`;
  }
}

/** Fails a call in a probe. It ends the call's branch, and not the run. */
export class Probed extends Suspended {
  constructor() {
    super("this call is left for the next run");
    allowUnhandled(this);
  }
}

/** Ends a run that a test replays immediately. */
export class ReplayedInTest extends Suspended {
  constructor() {
    super("the test replays the workflow after this step, as a retry would (rule replayInTests)");
  }
}

/** Ends a dry run that has come back to its place. */
export class PlaceReached extends Suspended {}

/**
 * Ends a run with the failure in its `cause`. The handler must not act on that, because the next
 * run may succeed. So it sees one more wait.
 */
export class Interrupted extends Suspended {
  constructor(name: string, cause: unknown) {
    super(`"${name}" has failed, which ends this run`, { cause });
  }
}

const noRoomCodes = new Set([
  "QUOTA_EXCEEDED",
  "STORAGE_HIGH_WATERMARK",
  "BACKPRESSURE",
  "RATE_LIMITED",
]);

/**
 * The requests of one run of a workflow: their order, and the end of the run.
 *
 * 1. Once `end` is set it is the outcome of the run, whatever the handler catches.
 * 2. A request that may void the receipt is under way together with no other work.
 */
export class Session {
  /** The steps that have thrown without the broker counting it. */
  readonly failedPlainSteps = new Set<string>();
  readonly delivery: Delivery;
  readonly strictness: Strictness;
  /** A task that is called in place has neither. */
  readonly store: Store | undefined;
  /** The run has sent something else than chunks and costs. */
  hasRecorded = false;
  readonly host: Host | undefined;
  readonly options: ReplayOptions;
  readonly turns: Turns;
  readonly notebook = new Notebook();
  readonly grace: Grace | undefined;
  /** Goes with each request that records something. */
  notes: Notes = {};
  end: Error | undefined;
  /** The handler has ended, so calls that it has left behind go no further. */
  isOver = false;
  /** The handler has returned, so nothing suspends the job. It resolves once `isOver` is set. */
  finishing: Promise<void> | undefined;
  /** Resolves when the request that may void the receipt has its answer. */
  pendingWait: Promise<unknown> | undefined;
  /** The broker has refused a request of format version 7. */
  hasOldBroker = false;
  /** Gives the writer the chunks that need no longer wait. */
  releaseChunks: (() => void) | undefined;
  /** Until this time of `performance.now()`, another branch may be about to write a chunk. */
  chunkExpectedUntil = 0;
  #writer: StreamWriter | undefined;
  readonly #working = new Set<Promise<unknown>>();
  /** Calls that are about to go on. They hold back a suspension, but not each other. */
  readonly #pausing = new Set<Promise<unknown>>();

  constructor(
    delivery: Delivery,
    strictness: Strictness,
    options: ReplayOptions,
    store?: Store,
    host?: Host,
  ) {
    this.delivery = delivery;
    this.strictness = strictness;
    this.store = store;
    this.host = host;
    this.turns = new Turns(host);
    this.options = options;
    this.setChecked(options.rules.has("checkReplay"));
    if (host && options.rules.has("endHandler")) this.grace = new Grace(this);
  }

  get isSuspended(): boolean {
    const type = this.end?.constructor;
    return type === Suspended || type === PlaceReached || type === ReplayedInTest;
  }

  get isChecked(): boolean {
    return this.turns.isOn;
  }

  get lastCallEnded(): number {
    return this.turns.returnedAt;
  }

  get rejectsMistakes(): boolean {
    return this.options.rules.has("rejectMistakes");
  }

  get isDry(): boolean {
    return this.host?.isDry ?? false;
  }

  setChecked(isChecked: boolean): void {
    this.turns.isOn = isChecked;
    this.notes = isChecked && this.delivery.keeps_place ? { checked: true } : {};
  }

  /** Some branch of the handler can still go on in this run. */
  get isBusy(): boolean {
    return this.#working.size > 0 || this.#pausing.size > 0 || this.pendingWait !== undefined;
  }

  get workCount(): number {
    return this.#working.size;
  }

  /** Runs something that needs the receipt. It may throw at once. */
  work<T>(run: () => Promise<T>): Promise<T> {
    if (this.pendingWait) return this.pendingWait.then(() => this.work(run));
    this.throwIfEnded();
    return this.track(run());
  }

  /** Holds back a suspension until the work has ended. */
  track<T>(work: Promise<T>): Promise<T> {
    return keepIn(this.#working, work);
  }

  /** Resolves when the work that is under way now has ended. */
  async settled(): Promise<void> {
    if (this.isBusy) await Promise.allSettled([...this.#working, this.pendingWait]);
  }

  /** Gives the other branches of a Promise.all a turn to make their next call. */
  afterTurn(): Promise<void> {
    return keepIn(this.#pausing, nextTurn());
  }

  /** Resolves when the other branches have no step left to run, and before they suspend. */
  afterWork(): Promise<void> {
    return keepIn(this.#pausing, this.#untilEmpty([this.#working]));
  }

  /** Resolves when the session is no longer busy. */
  untilIdle(): Promise<void> {
    return this.#untilEmpty([this.#working, this.#pausing]);
  }

  async #untilEmpty(sets: Set<Promise<unknown>>[]): Promise<void> {
    // In each turn, other branches begin their next step, or fail the handler.
    await nextTurn();
    while (this.pendingWait || sets.some((set) => set.size > 0)) {
      await Promise.allSettled([...sets.flatMap((set) => [...set]), this.pendingWait]);
      await nextTurn();
    }
  }

  /** Sends a change that may suspend the job, after `prepare`. No work may be under way. */
  async suspend(change: Change, why: string, prepare: () => Promise<void>): Promise<Answer> {
    if (this.finishing) await this.finishing;
    this.throwIfEnded();
    const send = async () => {
      await prepare();
      const quietMillis = this.chunkExpectedUntil - performance.now();
      if (quietMillis > 0) await sleep(quietMillis);
      const answer = await this.#changeWithLog(change, this.host?.onWait());
      if (answer.suspended) throw this.stop(new Suspended(why));
      if (change.action === "wait" && change.linger) this.host?.timeout?.renew(); // as a wake would
      this.turns.advance(orderOf(answer));
      return answer;
    };
    const answer = send().finally(() => (this.pendingWait = undefined));
    this.pendingWait = answer.catch(() => {});
    return answer;
  }

  /**
   * Sends the run's log with a change. A firewall that objects to its text looks like an outage,
   * so the log is dropped once the broker answers other requests, but still not this one.
   */
  #changeWithLog(change: Change, log: string | undefined): Promise<Answer> {
    const { receipt, job } = this.delivery;
    let triesLeft = 2;
    let hasFailed = false;
    return this.record(async (store) => {
      // A chunk may have been refused meanwhile. A suspension would void that outcome.
      if (this.end && !hasFailed && this.rejectsMistakes) throw this.end;
      if (log !== undefined && hasFailed) await store.hasParent(job);
      try {
        return await store.change(receipt, { ...change, ...this.notes }, log);
      } catch (error) {
        const isRefused = error instanceof MortarMQError && isForeign(error) && error.status < 500;
        hasFailed = error instanceof UnavailableError;
        if (isRefused || (hasFailed && --triesLeft === 0)) log = undefined;
        throw error;
      }
    });
  }

  change(change: Change): Promise<Answer> {
    return this.record((store) =>
      store.change(this.delivery.receipt, { ...change, ...this.notes }),
    );
  }

  /** Resolves to the answer of a request that may end a call, when it is that call's turn. */
  inOrder(request: Promise<Answer>): Promise<Answer> {
    return this.turns.inOrder(this.turns.apart(request), orderOf);
  }

  /** Does work that a replay repeats, before any other branch goes on or the job suspends. */
  next<T>(work: Promise<T>): Promise<T> {
    return this.track(this.turns.next(work));
  }

  get hasWritten(): boolean {
    return this.#writer?.hasChunks ?? false;
  }

  get writer(): StreamWriter {
    this.#writer ??= new StreamWriter((first, chunks) => this.write(first, chunks));
    return this.#writer;
  }

  /** A refusal ends the run, because its job must not be done with chunks missing. */
  async write(first: number, chunks: string[]): Promise<void> {
    const { receipt, rerun } = this.delivery;
    try {
      // The handler does not wait for this request, so its timeouts go on.
      await this.#repeat((store) => store.write({ receipt, rerun, first }, chunks));
    } catch (error) {
      // An older broker would refuse a large chunk at each retry.
      if (error instanceof InvalidError) markAsMistake(error);
      throw this.stop(new Interrupted("write", error));
    }
  }

  /** Returns a promise unless the chunks so far are stored. */
  flushChunks(): Promise<void> | undefined {
    this.releaseChunks?.();
    const flushing = this.#writer?.flush();
    return flushing && this.waitForBroker(flushing);
  }

  /** Returns a promise if the handler should wait until earlier chunks are stored. */
  addChunk(chunk: string): Promise<void> | undefined {
    const storing = this.writer.add(chunk);
    return storing && this.waitForBroker(storing);
  }

  /** Takes what the handler waits for, so that an outage does not use up a timeout. */
  waitForBroker<T>(work: Promise<T>): Promise<T> {
    this.host?.clock?.stopDuring(work);
    return work;
  }

  /** Like `request`, for one that records something, and so must not overtake a chunk. */
  record<T>(send: (store: Store) => Promise<T>): Promise<T> {
    this.hasRecorded = true;
    return this.flushChunks()?.then(() => this.request(send)) ?? this.request(send);
  }

  /** Repeats a request through an outage, in which leases and timeouts stand still. */
  request<T>(send: (store: Store) => Promise<T>): Promise<T> {
    return this.waitForBroker(this.#repeat(send));
  }

  async #repeat<T>(send: (store: Store) => Promise<T>): Promise<T> {
    for (const began = performance.now(); ; await sleep(200)) {
      try {
        return await send(this.store!);
      } catch (error) {
        if (!(error instanceof MortarMQError)) throw error;
        const { code, reason, message } = error;
        if (error.status === 413) markAsMistake(error);
        if (reason === "workflow_limit") throw this.stop(new Reject(withCure(message)));
        if (code === "JOB_CANCELLED") {
          this.host?.abort(code, "the job is cancelled");
        } else if (code === "UNKNOWN_DELIVERY" || code === "STALE_OWNER") {
          this.host?.abort("LEASE_LOST", `the lease is lost: ${message}`);
        } else if (noRoomCodes.has(code)) {
          // Its children may need this slot to make room.
          if (performance.now() - began >= tryMillis) throw this.stop(new NoRoom(message));
        } else if (!(error instanceof UnavailableError)) {
          throw error;
        }
        if (this.host?.reason) throw this.stop(this.host.reason);
      }
    }
  }

  /** Lets the run go on without format version 7. Throws an error that has another cause. */
  fallBack(error: unknown): void {
    // A checked run has format version 8, so the broker has refused its facts.
    if (!needsNewerBroker(error) || this.isChecked) throw error;
    this.hasOldBroker = true;
    this.strictness.warn({
      place: "the broker",
      problem: "failures cannot be caught, waits take turns, and no signal is set aside",
      cure: "a strict workflow needs a broker with format version 7 for these",
    });
  }

  /** The broker has recorded a new step, which resets the job's failures. */
  onNewStep(): void {
    this.delivery.failures = 0;
  }

  stop(end: Error): Error {
    const isInHandler = this.host?.cutOff !== undefined && !this.isOver;
    if (!this.end && isInHandler) this.grace?.start();
    this.end ??= end;
    allowUnhandled(this.end);
    return this.end;
  }

  /** Stops waiting for the handler, as if it had thrown this error. */
  abandon(error: Error): void {
    this.strictness.warn({
      place: "its handler",
      problem: `it has not ended with its run (${error.message}), and is abandoned`,
      cure: "let the error of each branch reach the handler, for example with Promise.all",
    });
    this.host?.cutOff?.(error);
  }

  throwIfEnded(): void {
    const end = this.end ?? this.host?.reason;
    if (end) throw this.stop(end);
    if (this.isOver) throw invalid("the handler of this job has ended");
  }
}

/** A failure has its turn only when it is caught. */
const orderOf = ({ step, order }: Answer): number | undefined =>
  step?.state === "failed" ? undefined : order;

/** Older brokers do not name the cure for too many steps. */
function withCure(limit: string): string {
  const isOfSteps = limit.includes(" steps, sets");
  const lacksCure = isOfSteps && !limit.includes("restart");
  if (lacksCure) limit += ". In a long loop, job.restart begins anew without steps";
  return isOfSteps
    ? `${limit}. To run many children, use job.map, which counts as one step`
    : limit;
}

async function keepIn<T>(set: Set<Promise<unknown>>, promise: Promise<T>): Promise<T> {
  set.add(promise);
  try {
    return await promise;
  } finally {
    set.delete(promise);
  }
}
