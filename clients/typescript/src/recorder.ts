import { queueDefaults } from "./declarations.js";
import { invalid, NotFoundError } from "./errors.js";
import type { JobRef } from "./handle.js";
import { decodeJob, type JobInfo, type JobState } from "./info.js";
import type { Job } from "./job.js";
import type { Outcome } from "./leases.js";
import { Log } from "./log.js";
import { refuseUnknown } from "./options.js";
import { encode, parseJSON, type WireContent } from "./payload.js";
import type { Registry, StandIn } from "./registry.js";
import { Runner } from "./runner.js";
import type { TaskCall } from "./task.js";

export interface RecordedJob {
  id: string;
  task: string;
  queue: string;
  /** As JSON has them, so a Date is a string. */
  args: Record<string, unknown>;
  options: TaskCall["options"];
  state: JobState;
  attempts: number;
  /** The last one. */
  progress?: unknown;
  result?: unknown;
  /** What the last failed attempt has thrown. */
  error?: unknown;
}

interface Entry {
  job: RecordedJob;
  content: WireContent;
  published: string;
  outcome?: Outcome;
}

const runsMax = 10_000;

const isWaiting = ({ state }: RecordedJob): boolean => state === "ready" || state === "delayed" || state === "retrying";

/** Takes the broker's place for the tasks of an app. */
export class Recorder {
  /** All that were published, in order. */
  readonly jobs: RecordedJob[] = [];
  readonly #registry: Registry;
  readonly #entries = new Map<string, Entry>();
  readonly #standIn: StandIn = { publish: (call, json) => this.#publish(call, json), job: (id) => this.#refer(id, false) };

  constructor(registry: Registry) {
    this.#registry = registry;
    registry.standIn = this.#standIn;
  }

  /**
   * Runs the jobs one by one, also those that they publish, and retries without a delay. It leaves
   * those whose task has no handler. It throws the error of a job that dies, unless `throws` is false.
   */
  async drain(options: { throws?: boolean } = {}): Promise<void> {
    refuseUnknown("drain", options, { throws: 1 });
    let runs = -this.#entries.size;
    for (const entry of this.#entries.values()) {
      const { job } = entry;
      while (isWaiting(job) && this.#registry.tasks.get(job.task)?.handler) {
        if (++runs > runsMax) throw invalid(`drain stops after ${runsMax} further runs: ${job.task} is published or retried without end`);
        await this.#run(entry);
        if (job.state === "dead" && options.throws !== false) throw job.error;
      }
    }
  }

  /** Lets the app use its broker again. */
  close(): void {
    if (this.#registry.standIn === this.#standIn) this.#registry.standIn = undefined;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #publish({ task, options }: TaskCall, value: string): JobRef {
    const { queue, id, unique, replace, delay, at, priority } = options;
    const repeated = id && this.jobs.find((job) => job.queue === queue && job.options.id === id);
    if (repeated) return this.#refer(repeated.id, true);
    const unstarted = unique && this.jobs.find((job) => job.queue === queue && job.options.unique === unique && job.attempts === 0 && isWaiting(job));
    if (unstarted && !replace) return this.#refer(unstarted.id, true);
    if (unstarted) unstarted.state = "cancelled";

    const args = parseJSON(value) as RecordedJob["args"];
    const job: RecordedJob = { id: `test-${this.#entries.size + 1}`, task, queue, args, options, state: delay || at ? "delayed" : "ready", attempts: 0 };
    const key = encode(options.key ?? "");
    const headers = Object.entries(options.headers).map(([name, text]) => ({ name, value: text }));
    this.#entries.set(job.id, { job, content: { task, value, priority, headers, key: key.value, key_encoding: key.value_encoding }, published: new Date().toISOString() });
    this.jobs.push(job);
    return this.#refer(job.id, false);
  }

  async #run(entry: Entry): Promise<void> {
    const { job, content, published } = entry;
    const { queues, timeouts } = this.#registry;
    job.state = "running";
    job.attempts++;
    const maxAttempts = job.options.attempts ?? queues.get(job.queue)?.settings.delivery_max_attempts ?? queueDefaults.delivery_max_attempts;
    const delivery = { ...content, receipt: job.id, job: job.id, attempt: job.attempts, max_attempts: Number(maxAttempts), time: published, lease_ms: 0 };
    const handler = async (running: Job) => {
      try {
        return await this.#registry.run(running);
      } catch (error) {
        job.error = error;
        throw error;
      }
    };
    // A worker would only log that it drops a result. A test is to fail.
    let isFatal = false;
    const error = (_message: string, cause: unknown) => {
      job.error = cause;
      isFatal = true;
    };
    const runner = new Runner({ handler, hasJSONResults: true, timeouts }, new Log({ warn() {}, error }, job.queue));
    const report = (_receipt: string, json: string) => (job.progress = parseJSON(json));
    entry.outcome = await new Promise<Outcome>((finish) => {
      runner.start([{ delivery, aborted: false, owner: { queue: job.queue, mayStart: () => true, report, finish } }]);
    });
    const { nack, result } = entry.outcome;
    if (isFatal || nack?.decline) {
      job.state = "dead";
    } else if (nack) {
      job.state = "retrying";
    } else {
      job.state = "done";
      job.result = parseJSON(result?.value ?? "null");
    }
  }

  #refer(id: string, deduplicated: boolean): JobRef {
    const after = (change: (job: RecordedJob) => unknown) => async (): Promise<JobInfo> => {
      const entry = this.#entries.get(id);
      if (!entry) throw new NotFoundError("UNKNOWN_JOB", `the test has no job ${id}`);
      await change(entry.job);
      const { job: { state, attempts, progress, options }, content, published, outcome } = entry;
      return decodeJob({ ...content, job: id, state, attempts, progress, published, name: options.unique, result: outcome?.result?.value, error: outcome?.nack?.text });
    };
    return {
      id,
      deduplicated,
      info: after(() => {}),
      // Nobody else would run the job.
      wait: after((job) => isWaiting(job) && this.drain({ throws: false })),
      cancel: after((job) => {
        if (isWaiting(job)) job.state = "cancelled";
      }),
      retry: after((job) => {
        if (job.state === "dead") job.attempts = 0;
        if (job.state === "dead" || isWaiting(job)) job.state = "ready";
      }),
    };
  }
}
