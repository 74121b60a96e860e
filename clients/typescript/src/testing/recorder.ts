import { fromWire, invalid, NotFoundError } from "../common/errors.js";
import { decodeJob, type JobInfo, type JobState } from "../common/info.js";
import { Log } from "../common/log.js";
import { refuseUnknown } from "../common/options.js";
import { encode, parseJSON, type WireContent } from "../common/payload.js";
import type { JobRef } from "../queues/handle.js";
import { queueDefaults } from "../tasks/declarations.js";
import type { Registry, StandIn } from "../tasks/registry.js";
import type { TaskCall } from "../tasks/task.js";
import { concluding, type Job } from "../worker/job.js";
import type { Outcome } from "../worker/leases.js";
import { Runner } from "../worker/runner.js";
import { encodeSignal, encodeValue } from "../workflows/store.js";
import { MemoryStore } from "./memory.js";

export interface RecordedJob {
  id: string;
  task: string;
  queue: string;
  /** As JSON has them, so a Date is a string. */
  args: Record<string, unknown>;
  options: TaskCall["options"];
  state: JobState | "suspended";
  attempts: number;
  /** The last one. */
  progress?: unknown;
  result?: unknown;
  /** What the last failed attempt has thrown. */
  error?: unknown;
  /** The values of a workflow's steps and of the signals that it has taken, by name. */
  steps?: Record<string, unknown>;
  waitsFor?: JobInfo["waitsFor"];
  parent?: JobInfo["parent"];
}

interface Entry {
  job: RecordedJob;
  content: WireContent;
  published: string;
  outcome?: Outcome;
  failures: number;
  stepBegan?: boolean;
  /** The levels of parents above it. */
  depth: number;
  workflow?: MemoryStore;
}

const runsMax = 10_000;

const isWaiting = ({ state }: RecordedJob): boolean =>
  state === "ready" || state === "delayed" || state === "retrying";

const reportedState = ({ state }: RecordedJob): JobState =>
  state === "suspended" ? "delayed" : state;

/** Takes the broker's place for the tasks of an app. */
export class Recorder {
  /** All that were published, in order. */
  readonly jobs: RecordedJob[] = [];
  readonly #registry: Registry;
  readonly #entries = new Map<string, Entry>();
  readonly #standIn: StandIn = {
    publish: (call, json) => this.#publish(call, json),
    job: (id) => this.#refer(id, false),
  };
  /** The time of waits. It moves only when one is skipped. */
  #now = Date.now();

  constructor(registry: Registry) {
    this.#registry = registry;
    registry.standIn = this.#standIn;
  }

  /**
   * Runs the jobs one by one, also those that they publish, and retries without a delay. It leaves
   * those whose task has no handler. It throws the error of a job that dies, unless `throws` is
   * false.
   *
   * A workflow suspends and replays as with a worker. When nothing else can run, the wait with the
   * earliest deadline ends, unless `skipWaits` is false.
   */
  async drain(options: { throws?: boolean; skipWaits?: boolean } = {}): Promise<void> {
    refuseUnknown("drain", options, { throws: 1, skipWaits: 1 });
    const mayRun = ({ job }: Entry) =>
      isWaiting(job) && this.#registry.tasks.get(job.task)?.handler && !this.#isBlocked(job);
    const hasWork = () => this.#wake() || [...this.#entries.values()].some(mayRun);
    let runs = -this.#entries.size;
    do {
      for (const entry of this.#entries.values()) {
        const { job } = entry;
        while (mayRun(entry)) {
          // A large map is no endless loop, and the depth of children has its own limit.
          if (!job.parent || entry.outcome) runs++;
          if (runs > runsMax) {
            throw invalid(
              `drain stops after ${runsMax} further runs: ` +
                `${job.task} is published or retried without end`,
            );
          }
          await this.#run(entry);
          // The death of a child is for its parent to judge.
          if (job.state === "dead" && !job.parent && options.throws !== false) throw job.error;
        }
      }
    } while (hasWork() || (options.skipWaits !== false && this.#skipWait()));
  }

  /** Lets the app use its broker again. */
  close(): void {
    if (this.#registry.standIn === this.#standIn) this.#registry.standIn = undefined;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** A job that has started keeps its `unique`, and the next one waits for its end. */
  #isBlocked({ queue, attempts, options: { unique } }: RecordedJob): boolean {
    if (!unique || attempts > 0) return false;
    return this.jobs
      .filter((job) => job.queue === queue && job.options.unique === unique)
      .some((job) => job.attempts > 0 && (isWaiting(job) || job.state === "suspended"));
  }

  #publish({ task, options }: TaskCall, value: string): JobRef {
    const { queue, id, unique, replace, delay, at, priority } = options;
    const repeated = id && this.jobs.find((job) => job.queue === queue && job.options.id === id);
    if (repeated) return this.#refer(repeated.id, true);
    const unstarted =
      unique &&
      this.jobs.find(
        (job) =>
          job.queue === queue &&
          job.options.unique === unique &&
          job.attempts === 0 &&
          isWaiting(job),
      );
    if (unstarted && !replace) return this.#refer(unstarted.id, true);
    if (unstarted) unstarted.state = "cancelled";

    const args = parseJSON(value) as RecordedJob["args"];
    const job: RecordedJob = {
      id: `test-${this.#entries.size + 1}`,
      task,
      queue,
      args,
      options,
      state: delay || at ? "delayed" : "ready",
      attempts: 0,
    };
    const key = encode(options.key ?? "");
    const headers = Object.entries(options.headers).map(([name, text]) => ({ name, value: text }));
    const content = {
      task,
      value,
      priority,
      headers,
      key: key.value,
      key_encoding: key.value_encoding,
    };
    this.#entries.set(job.id, {
      job,
      content,
      published: new Date().toISOString(),
      failures: 0,
      depth: 0,
    });
    this.jobs.push(job);
    return this.#refer(job.id, false);
  }

  async #run(entry: Entry): Promise<void> {
    const { job, content, published, failures } = entry;
    const { queues, timeouts } = this.#registry;
    job.state = "running";
    if (!entry.outcome?.suspended) job.attempts++;
    const workflow = entry.workflow?.size ? job.id : undefined;
    const maxAttempts =
      job.options.attempts ??
      queues.get(job.queue)?.settings.delivery_max_attempts ??
      queueDefaults.delivery_max_attempts;
    const delivery = {
      ...content,
      receipt: job.id,
      job: job.id,
      attempt: job.attempts,
      max_attempts: Number(maxAttempts),
      time: published,
      lease_ms: 0,
      failures,
      workflow,
    };
    const handler = async (running: Job) => {
      try {
        return await concluding(running, () => this.#registry.run(running));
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
    const runner = new Runner(
      {
        handler,
        store: () => this.#workflowOf(entry),
        strictness: (task) => this.#registry.strictnessOf(task),
        hasJSONResults: true,
        timeouts,
      },
      new Log({ warn() {}, error }, job.queue),
    );
    const report = (_receipt: string, json: string) => (job.progress = parseJSON(json));
    entry.outcome = await new Promise<Outcome>((finish) => {
      runner.start([
        {
          delivery,
          aborted: false,
          owner: { queue: job.queue, mayStart: () => true, report, finish },
        },
      ]);
    });
    const { nack, result, suspended } = entry.outcome;
    entry.stepBegan ||= nack?.step_began;
    // A new step has reset the failures of the delivery.
    entry.failures = delivery.failures + (nack ? 1 : 0);
    if (entry.workflow) job.steps = entry.workflow.values();
    if (isFatal || nack?.decline) {
      job.state = "dead";
    } else if (suspended) {
      const { name, kind, signal } = entry.workflow!.waitsFor!;
      job.state = "suspended";
      job.waitsFor = { name, kind, ...(signal && { signal }) };
    } else if (nack) {
      job.state = "retrying";
    } else {
      job.state = "done";
      job.result = parseJSON(result?.value ?? "null");
    }
  }

  #workflowOf(entry: Entry): MemoryStore {
    entry.workflow ??= new MemoryStore({
      depth: () => entry.depth,
      now: () => this.#now,
      adopt: (id, set, index) => {
        const child = this.#find(id);
        child.depth = entry.depth + 1;
        child.job.parent = { queue: entry.job.queue, job: entry.job.id, set, index };
      },
      outcomeOf: (id) => {
        const { job, outcome } = this.#find(id);
        const state = reportedState(job);
        return {
          state,
          result: outcome?.result?.value,
          error: state === "cancelled" ? "the job is cancelled" : outcome?.nack?.text,
        };
      },
    });
    return entry.workflow;
  }

  #suspended(): Entry[] {
    return [...this.#entries.values()].filter(({ job }) => job.state === "suspended");
  }

  /** Makes the jobs ready whose wait is over, and reports whether there are any. */
  #wake(): boolean {
    const woken = this.#suspended().filter(({ workflow }) => workflow!.wakes());
    for (const { job } of woken) {
      job.state = "ready";
      delete job.waitsFor;
    }
    return woken.length > 0;
  }

  #skipWait(): boolean {
    const earliest = this.#suspended().reduce(
      (time, { workflow }) => Math.min(time, workflow!.waitsFor!.until ?? Infinity),
      Infinity,
    );
    if (earliest === Infinity) return false;
    this.#now = earliest;
    return this.#wake();
  }

  #cancel(entry: Entry): void {
    const { job, workflow, stepBegan } = entry;
    const isDeadWorkflow = job.state === "dead" && (stepBegan || workflow?.size);
    if (isWaiting(job) || job.state === "suspended" || isDeadWorkflow) this.#cancelTree(entry);
  }

  #cancelTree({ job, workflow }: Entry): void {
    if (job.state !== "running" && job.state !== "done") job.state = "cancelled";
    delete job.waitsFor;
    for (const id of workflow?.allChildren() ?? []) this.#cancelTree(this.#find(id));
  }

  #retry(entry: Entry, skipFailed: boolean): void {
    const { job, workflow } = entry;
    if (job.state === "dead") {
      job.attempts = 0;
      entry.failures = 0;
      if (skipFailed) workflow?.skipFailed();
      for (const id of workflow?.openChildren() ?? []) this.#retry(this.#find(id), false);
    }
    if (job.state === "dead" || isWaiting(job)) job.state = "ready";
  }

  #find(id: string): Entry {
    const entry = this.#entries.get(id);
    if (!entry) throw new NotFoundError("UNKNOWN_JOB", `the test has no job ${id}`);
    return entry;
  }

  #refer(id: string, deduplicated: boolean): JobRef {
    const after = async (change: (entry: Entry) => unknown): Promise<JobInfo> => {
      const entry = this.#find(id);
      await change(entry);
      const {
        job: { attempts, progress, options, waitsFor, parent },
        content,
        published,
        outcome,
      } = entry;
      const state = reportedState(entry.job);
      const ofWorkflow = {
        workflow: entry.workflow?.size ? id : undefined,
        suspended: waitsFor && true,
        waits_for: waitsFor,
        parent,
      };
      return decodeJob({
        ...content,
        ...ofWorkflow,
        job: id,
        state,
        attempts,
        progress,
        published,
        name: options.unique,
        result: outcome?.result?.value,
        error: outcome?.nack?.text,
      });
    };
    return {
      id,
      deduplicated,
      info: () => after(() => {}),
      // Nobody else would run the job.
      wait: () =>
        after(
          ({ job }) =>
            (isWaiting(job) || job.state === "suspended") && this.drain({ throws: false }),
        ),
      cancel: () => after((entry) => this.#cancel(entry)),
      retry: ({ skipFailed = false } = {}) => after((entry) => this.#retry(entry, skipFailed)),
      signal: async (signal, value, options = {}) => {
        const entry = this.#find(id);
        const strictness = this.#registry.strictnessOf(entry.job.task);
        encodeSignal(signal, value, options, strictness); // checks them
        const { state } = entry.job;
        if (state === "done" || state === "cancelled") {
          throw fromWire({
            name: "UNKNOWN_JOB",
            reason: "job_ended",
            message: `job ${id} is ${state}, and takes no signal`,
          });
        }
        return this.#workflowOf(entry).signal(signal, encodeValue(value), options.id);
      },
    };
  }
}
