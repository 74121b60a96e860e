// The exceptions that decide what becomes of a job.
import { isDate } from "node:util/types";
import { millis, parse, type Duration } from "./duration.js";
import { chainOf, membersOf } from "./log.js";

const membersMax = 10_000;
const delayMillisMax = 86_400_000;
/** The RetryLaters that have asked for more. */
const shortened = new WeakSet<object>();

/** Unwinds the handler of a job that waits. The job is suspended even if it is caught. */
export class Suspended extends Error {
  override name = "Suspended";
}

/**
 * The last failure of a step, in a strict task or with `options`. It is the same in every run, so
 * it has only the type and the message of the step's exception.
 */
export class StepFailed extends Error {
  override name = "StepFailed";
  readonly step: string;
  /** The name of the exception or of its class, or else `Timeout` or `Interrupted`. */
  readonly type: string;

  /**
   * The library throws it. A test may make one too.
   *
   * @param step - The name of the step.
   * @param error - The type and the message of the step's exception.
   */
  constructor(step: string, error: { type: string; message?: string }) {
    super(error.message ?? "");
    this.step = step;
    this.type = error.type;
  }

  /**
   * The step has timed out, or an `atMostOnce` step was interrupted or aborted. It may have had its
   * effect, so ask the other system before you repeat or undo it. False does not prove that it had
   * none.
   */
  get outcomeUnknown(): boolean {
    return this.name !== "ChildFailed" && /^Interrupted$|Timeout/.test(this.type);
  }
}

/** A child is dead or cancelled. The message names the failed children and their errors. */
export class ChildFailed extends StepFailed {
  override name = "ChildFailed";
  /** It is never the class of the child's error. To branch on that, let the child return it. */
  declare readonly type: "ChildFailed";
}

/**
 * Throw it to leave the job to a newer worker. It loses no attempt, until it has been declined for
 * about an hour.
 */
export class Decline extends Error {
  override name = "Decline";
}

/** Throw it to make the job a dead letter at once. */
export class Reject extends Error {
  override name = "Reject";
}

/**
 * Throw it to run the job again after `delay`, in place of the queue's backoff. It uses up an
 * attempt, unless `countAttempt` is false.
 */
export class RetryLater extends Error {
  override name = "RetryLater";
  readonly delayMillis: number;
  /** Only false spares the attempt. */
  readonly countAttempt?: boolean;

  /**
   * Asks for a retry at a time of the handler's choice.
   *
   * @param delay - How long the job waits, or until when. It waits for at most 24 hours, and the
   *   worker warns if that is less than you have asked for.
   * @param message - Becomes the error of this attempt.
   * @param options - The `cause` is added to that error. With `countAttempt: false`, the job loses
   *   no attempt.
   */
  constructor(
    delay: Duration | Date,
    message = "the handler has asked for a retry",
    options?: { cause?: unknown; countAttempt?: boolean },
  ) {
    super(message, options);
    const given = isDate(delay) ? delay.getTime() - Date.now() : delay;
    const asked = parse(given);
    if (asked > delayMillisMax) shortened.add(this);
    // An error here would be retried within seconds, which is the opposite of what was asked.
    const limited = Number.isNaN(asked) ? given : Math.min(Math.max(asked, 0), delayMillisMax);
    this.delayMillis = millis("the delay of RetryLater", limited, 0, "24h");
    this.countAttempt = options?.countAttempt ?? true;
  }
}

export const isShortened = (retry: RetryLater): boolean => shortened.has(retry);

/** Any other failure counts, or a bug next to a free retry would be repeated for ever. */
export function isFreeRetry(error: unknown): boolean {
  const leaves = leavesOf(withMembers(error));
  return (
    leaves.length > 0 &&
    leaves.every((each) => each instanceof RetryLater && each.countAttempt === false)
  );
}

const leavesOf = (members: unknown[]): unknown[] =>
  members.filter((each) => chainOf(each, membersOf).length === 1);

/** Returns an error, and those inside it if it is an AggregateError. */
export const withMembers = (error: unknown): unknown[] => chainOf(error, membersOf, membersMax);

/**
 * Returns the exception that decides about a job, also from inside an AggregateError: a Reject, or
 * else the longest RetryLater. A Decline counts only if nothing else has failed.
 */
export function decisiveOf(error: unknown): unknown {
  const members = withMembers(error);
  const [longest] = members
    .filter((each) => each instanceof RetryLater)
    .toSorted((a, b) => b.delayMillis - a.delayMillis);
  const leaves = leavesOf(members);
  const decline = leaves.every((each) => each instanceof Decline) ? leaves[0] : undefined;
  return members.find((each) => each instanceof Reject) ?? longest ?? decline ?? error;
}
