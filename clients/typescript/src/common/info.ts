import { MortarMQError } from "./errors.js";
import { decodeHeaders, decodeKey, Payload, type Priority, type WireContent } from "./payload.js";
import { ResultPayload } from "./result.js";

export type JobState =
  | "delayed"
  | "ready"
  | "blocked"
  | "running"
  | "retrying"
  | "done"
  | "dead"
  | "cancelled"
  | "forgotten";

/** A job at one moment. What does not apply, or is no longer stored, is undefined. */
export interface JobInfo<T = unknown, R = unknown> {
  id: string;
  state: JobState;
  attempts: number;
  /** The job's own `attempts` option. */
  maxAttempts?: number;
  task?: string;
  /** What a running job has last given to `job.progress`. */
  progress?: unknown;
  name?: string;
  key: string | Buffer;
  priority: Priority;
  headers: Record<string, string>;
  /** The arguments. Read them with `json()`: they are left out when you print or serialize this. */
  value?: Payload<T>;
  /** Read it with `json()`. `JSON.stringify` and `console.log` show its content too. */
  result?: Payload<R>;
  /** The queue has `private_results`, and the caller may only publish. */
  resultWithheld?: boolean;
  /** The job is done, but a full disk has cost it a result other than null. */
  resultDropped?: boolean;
  /** Of the last failed attempt, or why the job has ended. */
  error?: string;
  /** Why it has ended and is not `done`, such as `rejected`, `lease_expired` or `replaced`. */
  reason?: string;
  /** The id of the job that has taken its name with `replace`. */
  replacedBy?: string;
  /** It is out of attempts, and `blocked` until its dead letter is written. */
  dying?: boolean;
  /** In the answer to a cancel or a retry. */
  warning?: string;
  worker?: string;
  /** It is cancelled, and its worker has not stopped yet. */
  cancelling: boolean;
  /** The id of the job that a retry has made of a dead one. */
  successor?: string;
  /** The id of the newest job that retries have made of it. */
  current?: string;
  /** The id of its workflow, if it has steps or signals. */
  workflow?: string;
  /** It is a workflow that waits. Its state is `delayed`. */
  suspended?: boolean;
  /** Its replay has diverged. Between its offers to workers, it is `suspended`. */
  held?: { error: string; version?: string; since: Date; count: number };
  /** It is due, and waits for the budget of its key or queue. `until` is the earliest end of that. */
  budget?: { scope: "key" | "queue"; until?: Date; paused: boolean };
  /** The sum of what its runs have given to `job.reportCost`. */
  reportedCost?: number;
  /** The step at which it is suspended. */
  waitsFor?: {
    name: string;
    kind: string;
    signal?: string;
    children?: { spawned: number; done: number; failed: number };
  };
  parent?: { queue: string; job: string; set: string; index: number };
  /** Those that a suspended job waits for. */
  children?: { spawned: number; done: number; failed: number };
  restarts?: number;
  /** The signals that it had not taken at its end. */
  untakenSignals?: number;
  /** In a search: the `version` of its last worker's app. */
  version?: string;
  published?: Date;
  due?: Date;
  ended?: Date;
}

/** A call of `job.ask` that waits for its answer. */
export interface Question<Subject = unknown> {
  /** What the handle's `answer` takes. A later question of the same name has another id. */
  id: string;
  name: string;
  subject: Subject;
}

/** A job whose result was awaited has ended, and is not `done`. */
export class JobFailedError extends MortarMQError {
  override name = "JobFailedError";
  readonly job: JobInfo;

  /**
   * The library throws it. A test may make one too.
   *
   * @param job - The job at its end.
   */
  constructor(job: JobInfo) {
    // Otherwise the old error reads as if the retry had failed too.
    const retried = job.successor
      ? `, and was retried as job ${job.current ?? job.successor}. Wait for that one, ` +
        "whose id retry() returns as `successor`, or pass followRetries: true. This one had failed"
      : "";
    super(
      "JOB_FAILED",
      `job ${job.id} is ${job.state}${retried}${job.error ? `: ${job.error}` : ""}`,
    );
    this.job = job;
  }
}

export interface WireJob
  extends
    Partial<WireContent>,
    Pick<
      JobInfo,
      | "state"
      | "attempts"
      | "name"
      | "error"
      | "reason"
      | "dying"
      | "warning"
      | "worker"
      | "successor"
      | "current"
      | "progress"
      | "children"
      | "restarts"
      | "version"
    > {
  max_attempts?: number;
  job: string;
  replaced_by?: string;
  untaken_signals?: number;
  workflow?: string;
  suspended?: boolean;
  held?: { error?: string; version?: string; since: string; count: number };
  budget?: { scope: "key" | "queue"; until?: string; paused?: boolean };
  reported_cost?: number;
  waits_for?: JobInfo["waitsFor"];
  parent?: JobInfo["parent"];
  cancelling?: boolean;
  result?: string;
  result_withheld?: boolean;
  result_dropped?: boolean;
  result_encoding?: "base64";
  published?: string;
  due?: string;
  ended?: string;
}

const ends = new Set<JobState>(["done", "dead", "cancelled", "forgotten"]);

export const hasEnded = (job: { state: JobState }): boolean => ends.has(job.state);

export const date = (text?: string): Date | undefined =>
  text === undefined ? undefined : new Date(text);

/** The count of attempts of each JobInfo, under an object that a copy of it shares. */
const counts = new WeakMap<object, number>();

/**
 * A program may pass a JobInfo as options, to copy a job. Its `attempts` is a count, which as a
 * limit would mean "for ever" for a job that has not run. So the job's own limit takes its place,
 * unless the program has changed it, as in `{ ...info, attempts: 5 }`.
 */
export function withoutCountOfAttempts<T extends { attempts?: number }>(options: T): T {
  const { cancelling, attempts, maxAttempts, published, headers } = options as Partial<JobInfo>;
  if (cancelling === undefined) return options;
  const count = counts.get(published ?? headers!) ?? attempts;
  return attempts === count ? { ...options, attempts: maxAttempts } : options;
}

export function decodeJob<T, R>(job: WireJob): JobInfo<T, R> {
  const info: JobInfo<T, R> = {
    id: job.job,
    state: job.state,
    attempts: job.attempts,
    maxAttempts: job.max_attempts,
    task: job.task,
    progress: job.progress,
    name: job.name,
    key: decodeKey(job),
    priority: job.priority ?? "normal",
    headers: decodeHeaders(job),
    value: job.value === undefined ? undefined : new Payload(job.value, job.value_encoding),
    result:
      job.result === undefined ? undefined : new ResultPayload(job.result, job.result_encoding),
    resultWithheld: job.result_withheld,
    ...(job.result_dropped && { resultDropped: true }),
    error: job.error,
    reason: job.reason,
    replacedBy: job.replaced_by,
    dying: job.dying,
    warning: job.warning,
    worker: job.worker,
    cancelling: job.cancelling ?? false,
    successor: job.successor,
    current: job.current,
    workflow: job.workflow,
    suspended: job.suspended,
    ...(job.held && { held: { error: "", ...job.held, since: new Date(job.held.since) } }),
    waitsFor: job.waits_for,
    parent: job.parent,
    children: job.children,
    restarts: job.restarts,
    untakenSignals: job.untaken_signals,
    version: job.version,
    published: date(job.published),
    due: date(job.due),
    ended: date(job.ended),
  };
  if (job.budget) {
    const { scope, until, paused = false } = job.budget;
    info.budget = { scope, until: date(until), paused };
  }
  if (job.reported_cost !== undefined) info.reportedCost = job.reported_cost;
  counts.set(info.published ?? info.headers, info.attempts);
  return info;
}
