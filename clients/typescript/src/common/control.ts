// The exceptions that decide what becomes of a job.
import { millis, type Duration } from "./duration.js";
import { chainOf, membersOf } from "./log.js";

const membersMax = 10_000;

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
   * The step has timed out, or an `atMostOnce` step was interrupted. It may have had its effect, so
   * ask the other system before you repeat or undo it. False does not prove that it had none.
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
 * attempt.
 */
export class RetryLater extends Error {
  override name = "RetryLater";
  readonly delayMillis: number;

  /**
   * Asks for a retry at a time of the handler's choice.
   *
   * @param delay - How long the job waits, up to 24 hours.
   * @param message - Becomes the error of this attempt.
   * @param options - The `cause` is added to that error.
   */
  constructor(
    delay: Duration,
    message = "the handler has asked for a retry",
    options?: { cause?: unknown },
  ) {
    super(message, options);
    this.delayMillis = millis("the delay of RetryLater", delay, 0, "24h");
  }
}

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
  const leaves = members.filter((each) => chainOf(each, membersOf).length === 1);
  const decline = leaves.every((each) => each instanceof Decline) ? leaves[0] : undefined;
  return members.find((each) => each instanceof Reject) ?? longest ?? decline ?? error;
}
