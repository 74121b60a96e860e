import { performance } from "node:perf_hooks";
import { Reject } from "../common/control.js";
import { ConflictError, invalid, needsStreams } from "../common/errors.js";
import { tellOfLoss } from "../common/losses.js";
import { checkUse } from "../common/mistakes.js";
import { spendingOf } from "./costs.js";
import type { Failures } from "./failures.js";
import type { Replay } from "./replay.js";
import type { Session } from "./session.js";
import { chunkBytesMax, encodeValue, valueBytesMax } from "./store.js";
import { currentBurst } from "./turns.js";

/** Nothing can hold back a handler that does not await its writes, so its run fails here. */
const unstoredBytesMax = 16 << 20;
/** After so long a pause, a branch is taken to have finished writing. */
const quietMillis = 1000;

/** An older broker rejects a large chunk only later, when the handler cannot catch that. */
export const chunkLimitOf = ({ delivery, store, isDry }: Session): number =>
  delivery.hasLargeChunks || !store || isDry ? chunkBytesMax : valueBytesMax;

/** Writes outside steps, with no call between them. */
interface Series {
  /** In which the writer has resumed after the first of them. */
  burst?: number;
  hasCallAfter?: boolean;
}

/**
 * Decides which chunks of a run go to its job's stream, and when. The broker makes a chunk outside
 * steps final when the run next moves its place. So:
 *
 * 1. A replay drops those before its place, which are final already.
 * 2. One that follows a caught failure waits until that is saved, if this may move the place to
 *    before the chunk. Otherwise it would be final, and the next run would write it again.
 * 3. One beside a call of another branch is refused. That call moves the place at any moment, so a
 *    replay could not tell whether the chunk is final.
 * 4. A suspended job can no longer be refused. So a wait leaves time for a further chunk, unless
 *    the branch that wrote the last one has gone on to a call. Without `rejectMistakes` the job
 *    suspends immediately and survives, with a warning.
 */
export class Chunks {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #replay: Replay;
  readonly #waiting: string[] = [];
  #waitingBytes = 0;
  /** Those that have written in this run. */
  readonly #steps = new Set<string>();
  #last: Series | undefined;

  constructor(session: Session, failures: Failures, replay: Replay) {
    this.#session = session;
    this.#failures = failures;
    this.#replay = replay;
    session.releaseChunks = () => this.#release();
  }

  /** Returns a promise if the handler should wait. `underWay` names the calls beside it. */
  write(
    value: unknown,
    step: string | undefined,
    underWay: ReadonlySet<string>,
  ): Promise<void> | undefined {
    const session = this.#session;
    const json = checkUse("a chunk", () => encodeValue(value, chunkLimitOf(session)));
    checkUse("job.write", () => tellOfLoss(session.strictness, "chunk", value));
    if (!session.store || session.isDry) return undefined;
    if (!session.delivery.keeps_place) throw new ConflictError("UNSUPPORTED_VERSION", needsStreams);
    if (session.host?.isDone) throw invalid("the handler of this job has ended");
    this.#release();
    this.#checkRoom();
    if (step !== undefined || !this.#replay.isRepeating)
      spendingOf(session.delivery).mayHaveSpent = true;
    if (step !== undefined) {
      this.#steps.add(step);
      return session.addChunk(`{"step":${JSON.stringify(step)},"value":${json}}`);
    }
    if (session.isSuspended) return this.#dropAfterSuspension();
    if (this.#replay.isProbing) return undefined;
    const { isRepeating } = this.#replay;
    if (session.end) return isRepeating ? undefined : session.flushChunks();
    // The last run has stored no chunk beside the wait at which it stopped, so that is no repeat.
    const [first] = underWay;
    const beside = isRepeating
      ? this.#replay.place.find(({ name, call }) => call === "wait" && underWay.has(name))?.name
      : first;
    if (beside !== undefined && !session.rejectsMistakes) {
      // The suspension of a pending wait voids the refusal.
      if (isRepeating || session.pendingWait) this.#warnOfWait();
      if (isRepeating) return undefined;
    }
    if (beside !== undefined) return this.#refuse(beside);
    if (isRepeating) return undefined;
    this.#expectNext();
    const chunk = `{"value":${json}}`;
    if (!this.#mustWait()) return session.addChunk(chunk);
    this.#waiting.push(chunk);
    this.#waitingBytes += Buffer.byteLength(chunk);
    return undefined;
  }

  /**
   * JavaScript does not show branches. A call counts as the writer's own if it follows the writes
   * with no timer or I/O since the first of them.
   */
  onCall(): void {
    const last = this.#last;
    if (!last || last.hasCallAfter) return;
    last.hasCallAfter = true;
    if (last.burst === currentBurst()) this.#session.chunkExpectedUntil = 0;
  }

  /** The broker cannot see that a handler tries a step again within one run. */
  onStep(step: string): void {
    this.#release();
    if (this.#steps.delete(step))
      void this.#session.writer.add(JSON.stringify({ step, reset: true }));
  }

  /** The end of a run passes through `finally` blocks, which the next run reaches again. */
  #dropAfterSuspension(): undefined {
    if (this.#session.isOver && this.#last) this.#warnOfWait();
  }

  #warnOfWait(): void {
    this.#session.strictness.warn({
      place: "chunk of a suspended job",
      problem: "its branch still writes while another waits, so a replay may repeat or omit chunks",
      cure: "write them inside a step, or after all branches have ended",
    });
  }

  #expectNext(): void {
    const session = this.#session;
    if (session.rejectsMistakes) session.chunkExpectedUntil = performance.now() + quietMillis;
    if (this.#last && !this.#last.hasCallAfter) return;
    const last: Series = {};
    this.#last = last;
    // This runs just before the code that awaits the write.
    void Promise.resolve().then(() => (last.burst = currentBurst()));
  }

  /** The job is dead at once, because a retry could take the chunk for a repeat and drop it. */
  #refuse(beside: string): Promise<never> {
    const refusal = new Reject(
      `a replay could repeat or omit a chunk that is written in parallel with "${beside}": ` +
        "write it inside a step, or after all branches have ended. " +
        "For a callback, call job.writer() inside the step and pass that on",
    );
    return Promise.reject(this.#session.stop(refusal));
  }

  #checkRoom(): void {
    const { writer } = this.#session;
    if (writer.aheadBytes + this.#waitingBytes < unstoredBytesMax) return;
    const cure =
      this.#waitingBytes > writer.aheadBytes ? "write them inside a step" : "await each job.write";
    const end = this.#session.stop(
      invalid(`${unstoredBytesMax >> 20} MiB of chunks are not stored yet: ${cure}`),
    );
    // A step that catches the error must not be saved with chunks missing.
    writer.fail(end);
    throw end;
  }

  #mustWait(): boolean {
    return this.#replay.isGated || (this.#failures.mayMovePlace && !this.#session.isOver);
  }

  #release(): void {
    if (this.#waiting.length === 0 || this.#mustWait() || this.#session.end) return;
    for (const chunk of this.#waiting.splice(0)) void this.#session.writer.add(chunk);
    this.#waitingBytes = 0;
  }
}
