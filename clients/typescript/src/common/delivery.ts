import { Reject } from "./control.js";
import type { WireContent } from "./payload.js";

/** An item of the answer to a receive. */
export interface Delivery extends WireContent {
  receipt: string;
  job: string;
  attempt: number;
  time: string;
  lease_ms: number;
  max_attempts: number;
  /**
   * Leases adds the lineages that it rejects. The handler's thread or process has a client of its
   * own, which may never have met the promoted node.
   */
  retiredLineages?: string;
  /** A broker of 0.4.0 does not send it. */
  failures?: number;
  suspect?: boolean;
  /** A worker that works ahead may let it wait for a slot. */
  may_wait?: boolean;
  /** The broker has format version 8, and takes the fields of a checked run. */
  keeps_place?: boolean;
  /** The worker adds it if the broker had format version 9 when the worker started. */
  hasLargeChunks?: boolean;
  /** The job's option, if it has that. */
  attempts?: number;
  on_dead?: string;
  on_cancel?: string;
  inherit_key?: boolean;
  cost?: number;
  /** The id of its workflow, if there is state to read. */
  workflow?: string;
  /** Its queue keeps a history, which takes the log of the run. */
  history?: boolean;
  /** How often a supervisor has run it again. Then it may have saved steps since it was delivered. */
  rerun?: number;
  /** The version of the code that its receive has named, and that the history will show. */
  version?: string;
  /** The worker adds it, unless it is the queue's default group. */
  group?: string;
  /** The worker of a subscriber adds it, and sets `task` to the subscriber's name. */
  topic?: string;
  /**
   * The library makes one delivery of all these events of a batch subscriber. It has the receipt of
   * the batch's first event, and no value, key or headers.
   */
  events?: Delivery[];
  /** Of a batch: no further event was ready. */
  isDrained?: boolean;
}

/** Returns one delivery that stands for these events. */
export function bundle(events: Delivery[]): Delivery {
  const { receipt, job, attempt, failures, max_attempts, time, lease_ms, keeps_place, version } =
    events[0]!;
  return {
    receipt,
    job,
    attempt,
    failures,
    // Only a call with a single event can use up its last attempt.
    max_attempts: events.length === 1 ? max_attempts : 0,
    time,
    lease_ms,
    keeps_place,
    version,
    key: "",
    value: "null",
    events,
  };
}

export interface Attempts {
  failures: number;
  maxAttempts: number;
  isLastAttempt: boolean;
}

type Counts = Pick<Delivery, "attempt" | "failures" | "max_attempts">;

// `attempt` also counts deliveries that were given back, so that guess can be too high, but never
// too low.
export const failuresOf = (delivery: Counts): number => delivery.failures ?? delivery.attempt - 1;

export const isLastAttempt = (delivery: Counts): boolean =>
  delivery.max_attempts > 0 && failuresOf(delivery) + 1 >= delivery.max_attempts;

export const attemptsOf = (delivery: Counts): Attempts => ({
  failures: failuresOf(delivery),
  maxAttempts: delivery.max_attempts,
  isLastAttempt: isLastAttempt(delivery),
});

/** Throws for a call that needs a workflow, which the broker keeps only in a default group. */
export function needDefaultGroup({ group }: Delivery, call: string): void {
  if (!group) return;
  throw new Reject(
    `${call} needs a queue's default group, but this job is of the group ${group}: ` +
      "publish a task that does it",
  );
}

/** Names a job or a batch in the log. */
export function labelOf({ job, task, events }: Pick<Delivery, "job" | "task" | "events">): string {
  const subject = events && events.length > 1 ? `a batch of ${events.length} events` : `job ${job}`;
  return task ? `${subject} of ${task}` : subject;
}
