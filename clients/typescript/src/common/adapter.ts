// What an adapter needs beyond the public API. It is bundled separately, so all of this is shared.
import type { Rules } from "./edition.js";
import { shared } from "./shared.js";
import type { Finding } from "./strictness.js";

/** An adapter's view of one run of a workflow. */
export interface AdapterHost {
  readonly rules: Rules;
  /** The caller was inside a step when it asked for this view. */
  readonly isInStep: boolean;
  /** The most bytes of JSON that `job.write` takes. */
  readonly chunkBytesMax: number;
  hasEnded(): boolean;
  /** Reports whether the run has yet to reach the place where the last one stopped. */
  isReplaying(): boolean;
  /** Reports whether an earlier run has stored a step. */
  hasStep(name: string): boolean;
  /** Returns the sum of the costs that this delivery has reported. */
  reportedCost(): number;
  /** Returns the subject with which an earlier run has asked a question. */
  subjectOf(question: string): unknown;
  /** Warns once for each place in a task. */
  warn(finding: Finding): void;
}

/** The key of a job's AdapterHost. */
export const hostKey = Symbol.for("mortarmq adapter host");

export interface FailureNote {
  /** Up to 64 KiB of JSON that is saved with the failure. */
  details: unknown;
  /** The handler gets the failure immediately. The step is retried only if it is not caught. */
  isCatchable?: boolean;
}

/** An adapter sets the note of the error that its step throws, and reads that of the StepFailed. */
export const failureNotes = shared("failure notes", new WeakMap<object, FailureNote>());

/** The schemas of answers for which the console may offer Yes and No. */
export const yesOrNoSchemas = shared("yes or no schemas", new WeakSet<object>());
