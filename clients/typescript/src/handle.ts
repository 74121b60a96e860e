import { millis, type Duration } from "./duration.js";
import { JobFailedError } from "./errors.js";
import { decodeHeaders, decodeKey, Payload, type Priority, type WireContent } from "./payload.js";
import { segment, type Call, type Transport } from "./transport.js";

export type JobState = "delayed" | "ready" | "blocked" | "running" | "retrying" | "done" | "dead" | "cancelled" | "forgotten";

/** A job at one moment. What does not apply, or is no longer stored, is undefined. */
export interface JobInfo<T = unknown, R = unknown> {
  id: string;
  state: JobState;
  attempts: number;
  name?: string;
  key: string | Buffer;
  priority: Priority;
  headers: Record<string, string>;
  value?: Payload<T>;
  result?: Payload<R>;
  /** Of the last failed attempt. */
  error?: string;
  worker?: string;
  /** It is cancelled, and its worker has not stopped yet. */
  cancelling: boolean;
  /** The id of the job that a retry has made of a dead one. */
  successor?: string;
  published?: Date;
  due?: Date;
  ended?: Date;
}

export interface WaitOptions {
  /** Then the wait rejects with a `TimeoutError`, and the job goes on. Default: none. */
  timeout?: Duration;
  signal?: AbortSignal;
}

export interface WireJob extends Partial<WireContent>, Pick<JobInfo, "state" | "attempts" | "name" | "error" | "worker" | "successor"> {
  job: string;
  cancelling?: boolean;
  result?: string;
  result_encoding?: "base64";
  published?: string;
  due?: string;
  ended?: string;
}

const ends = new Set<JobState>(["done", "dead", "cancelled", "forgotten"]);
const pollMillis = 20_000;

const date = (text?: string) => (text === undefined ? undefined : new Date(text));

export function decodeJob<T, R>(job: WireJob): JobInfo<T, R> {
  return {
    id: job.job,
    state: job.state,
    attempts: job.attempts,
    name: job.name,
    key: decodeKey(job),
    priority: job.priority ?? "normal",
    headers: decodeHeaders(job),
    value: job.value === undefined ? undefined : new Payload(job.value, job.value_encoding),
    result: job.result === undefined ? undefined : new Payload(job.result, job.result_encoding),
    error: job.error,
    worker: job.worker,
    cancelling: job.cancelling ?? false,
    successor: job.successor,
    published: date(job.published),
    due: date(job.due),
    ended: date(job.ended),
  };
}

/** Refers to a job, from any process. */
export class JobHandle<T = unknown, R = unknown> {
  /** Empty if the topic is no queue. */
  readonly id: string;
  /** The publish has stored nothing new: its id or its name had a job already. */
  readonly deduplicated: boolean;
  readonly #transport: Transport;
  readonly #path: string;
  readonly #group: string | undefined;

  constructor(transport: Transport, path: string, id: string, deduplicated = false, group?: string) {
    this.id = id;
    this.deduplicated = deduplicated;
    this.#transport = transport;
    this.#path = path;
    this.#group = group;
  }

  info(): Promise<JobInfo<T, R>> {
    return this.#call("GET", "");
  }

  /** Resolves when the job has ended, in whichever way. */
  async wait({ timeout, signal }: WaitOptions = {}): Promise<JobInfo<T, R>> {
    const deadline = timeout === undefined ? Infinity : performance.now() + millis("timeout", timeout, 0, "400d");
    for (;;) {
      const left = Math.max(0, Math.ceil(deadline - performance.now()));
      const waitMillis = Math.min(left, pollMillis);
      const timeoutMillis = Math.min(Math.max(left, 2000), this.#transport.timeoutMillis);
      const job = await this.#call("GET", "", { query: { wait: `${waitMillis}ms` }, waitMillis, timeoutMillis, signal });
      if (ends.has(job.state)) return job;
      if (performance.now() >= deadline) throw new DOMException(`job ${this.id} is still ${job.state}`, "TimeoutError");
    }
  }

  /** Waits for the handler's return value, which is empty if it had none. Rejects with a JobFailedError unless the job is done. */
  async result(options?: WaitOptions): Promise<Payload<R>> {
    const job = await this.wait(options);
    if (job.state !== "done") throw new JobFailedError(job);
    return job.result ?? new Payload("");
  }

  /** Ends a job that waits. A running job's signal aborts, and it is done if it succeeds all the same. */
  cancel(): Promise<JobInfo<T, R>> {
    return this.#call("DELETE", "");
  }

  /** Makes a delayed or retrying job due now. A dead one gets a `successor`. */
  retry(): Promise<JobInfo<T, R>> {
    return this.#call("POST", "/retry");
  }

  async #call(method: string, action: string, call: Call = {}): Promise<JobInfo<T, R>> {
    const path = `${this.#path}/jobs/${segment("the id of a job", this.id)}${action}`;
    return decodeJob(await this.#transport.call(method, path, { ...call, query: { ...call.query, group: this.#group } }));
  }
}
