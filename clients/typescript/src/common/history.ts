import { date, decodeJob, type JobInfo, type WireJob } from "./info.js";

/** One run of a job in a worker. A workflow has a run before and after each wait. */
export interface JobRun {
  attempt: number;
  outcome:
    | "running"
    | "done"
    | "failed"
    | "rejected"
    | "lease_expired"
    | "released"
    | "suspended"
    | "held"
    | "cancelled";
  worker?: string;
  /** The `version` of the worker's app. */
  version?: string;
  started?: Date;
  ended?: Date;
  error?: string;
  /** The lines that it has written to `job.log`. */
  log?: string;
  /** How many runs the history leaves out before this one. */
  omittedBefore?: number;
}

/** A job with its runs. */
export interface JobHistory<T = unknown, R = unknown> extends JobInfo<T, R> {
  /** The first 5 and the last 45, oldest first, and the one in progress. */
  runs: JobRun[];
  /** `value` has only its first 4 KiB, or large headers are left out. */
  valueCut?: boolean;
}

interface WireRun extends Omit<JobRun, "started" | "ended" | "omittedBefore"> {
  started?: string;
  ended?: string;
  omitted_before?: number;
}

export interface WireHistory extends WireJob {
  runs?: WireRun[];
  value_cut?: boolean;
  covered?: { queue: string; since?: string; lacks_room?: boolean };
}

export function decodeHistory<T, R>(job: WireHistory): JobHistory<T, R> {
  const runs = (job.runs ?? []).map((run) => ({
    attempt: run.attempt,
    outcome: run.outcome,
    worker: run.worker,
    version: run.version,
    started: date(run.started),
    ended: date(run.ended),
    error: run.error,
    log: run.log,
    omittedBefore: run.omitted_before,
  }));
  return { ...decodeJob<T, R>(job), runs, valueCut: job.value_cut };
}
