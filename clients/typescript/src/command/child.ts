import { fork, type ChildProcess } from "node:child_process";
import { setImmediate } from "node:timers";
import { freshIfEmpty } from "../common/fresh-if-empty.js";
import type { Attempt } from "../worker/run.js";
import type { RetriedStep } from "../workflows/store.js";
import { reserveInspectorPort } from "./inspector.js";
import {
  beatMillis,
  type Envelope,
  type Manifest,
  type Order,
  type Origin,
  type Report,
} from "./messages.js";
import { pack } from "./packing.js";
import type { Sources } from "./sources.js";

/** A job that is assigned to a child process. All times are values of `Child.age`. */
export interface Placed {
  attempt: Attempt;
  since: number;
  timeoutMillis: number;
  /** When the job's timeout was last restarted, for example by a step. */
  renewedAt?: number;
  /** When the job was first asked to stop, or Infinity if it has not been asked. */
  askedAt: number;
  /**
   * The process has reported that the job timed out. A passed deadline alone is no proof, because
   * another job may have blocked the event loop.
   */
  hasTimedOut: boolean;
  /**
   * The job has asked the broker to suspend it. So its receipt may be invalid, and another worker
   * may have the job.
   */
  hasWaited?: true;
  /** The running steps that a timeout would fail. It is undefined until the job begins a step. */
  steps?: RetriedStep[];
}

export const deadlineOf = ({ since, renewedAt = since, timeoutMillis }: Placed): number =>
  renewedAt + timeoutMillis;

/** See `Executor.isAwaited`. */
export const isAwaited = ({ attempt, timeoutMillis, askedAt }: Placed): boolean =>
  askedAt === Infinity &&
  Boolean(attempt.awaitedSteps || (attempt.isUnrepeatable && timeoutMillis < Infinity));

export interface ChildEvents {
  onReady(manifest: Manifest): void;
  onStatus(child: Child, memoryBytes: number): void;
  /** Called when the process has ended. `how` gives the cause, such as "killed by SIGSEGV". */
  onExit(child: Child, how: string): void;
}

const stopMillis = 3000;
const startMillisMax = 300_000;
const exitMillisMax = 10_000;

/** The supervisor's handle for one child process that runs jobs. */
export class Child {
  /**
   * The process runs only suspects, jobs that may have crashed another process, and one at a time.
   * It also runs the `onSettled` callbacks that follow a crash.
   */
  readonly isSolitary: boolean;
  /** The jobs that are assigned to the process and have no outcome yet, by receipt. */
  jobs = new Map<string, Placed>();
  /**
   * The finished jobs whose `onSettled` callbacks have not returned yet, by receipt. The value is
   * the function to call when they return, or undefined until they are requested.
   */
  readonly callbacks = new Map<string, (() => void) | undefined>();
  /** A process that is retiring gets no further job. */
  state: "starting" | "serving" | "retiring" | "exiting" = "starting";
  /** The version of the app's code that the process has loaded. */
  version: string | undefined;
  jobsTaken = 0;
  /** The supervisor has killed it. */
  isKilled = false;
  /**
   * The process's age in milliseconds. It advances only in `tick`, so a pause of the supervisor
   * does not count towards any job's timeout.
   */
  age = 0;
  /** The value of `age` when the process took its latest job. */
  lastJobAt = Infinity;
  readonly #process: ChildProcess;
  readonly #events: ChildEvents;
  readonly #sources: Sources | undefined;
  readonly #jobsByQueue = new Map<string, number>();
  #timeouts = new Map<string, number>();
  #unsent: Extract<Order, { kind: "jobs" }> | undefined;
  #heardAt = 0;
  #unreported = 0;
  #killAt = startMillisMax;
  #hasCallbacks = false;
  #lastWords: { text: string; at: number; origin?: Origin } = { text: "", at: 0 };

  constructor(
    plan: { file: string; queues: string[]; maxMemoryBytes: number; sources?: Sources },
    isSolitary: boolean,
    events: ChildEvents,
  ) {
    this.isSolitary = isSolitary;
    this.#events = events;
    this.#sources = plan.sources;
    const wants = [plan.maxMemoryBytes < Infinity, plan.sources !== undefined];
    const args = [plan.file, process.pid, ...wants, ...plan.queues].map(String);
    const { execArgv, release } = reserveInspectorPort();
    // `detached` gives the child its own process group. So it gets no Ctrl-C from the terminal, and
    // can be killed together with the processes that it has started.
    this.#process = fork(new URL("./worker-process.js", import.meta.url), args, {
      detached: true,
      execArgv,
      stdio: ["ignore", "inherit", "inherit", "ipc"],
    });
    this.#process.on(
      "message",
      (message: Envelope<Report> | null) => message?.mortarmq && this.#onReport(message.mortarmq),
    );
    this.#process.on(
      "error",
      (error) => this.pid === undefined && events.onExit(this, error.message),
    );
    this.#process.on("exit", (status, signal) => {
      this.#killGroup();
      release();
      // Delay onExit, so that the process's last messages are read first.
      setImmediate(() =>
        setImmediate(() => events.onExit(this, this.#describeEnd(status, signal))),
      );
    });
  }

  get pid(): number | undefined {
    return this.#process.pid;
  }

  /** The time since the process last sent its status. It grows while its event loop is blocked. */
  get silentMillis(): number {
    return this.age - this.#heardAt;
  }

  /** The run whose uncaught error has ended the process, if that is known. */
  get culprit(): Origin | undefined {
    const { at, origin } = this.#lastWords;
    return this.#process.signalCode === null && this.age - at <= stopMillis ? origin : undefined;
  }

  get takesJobs(): boolean {
    // Wait until the process has sent its pending failure reports to the error tracker. Otherwise a
    // job that crashes again would lose the report of its previous crash.
    if (this.#unreported > 0) return false;
    return this.state === "serving" && this.#process.connected && this.silentMillis < stopMillis;
  }

  jobsOf(queue: string): number {
    return this.#jobsByQueue.get(queue) ?? 0;
  }

  /** Assigns a job to the process. The job is buffered, and sent with the next `flush`. */
  take(attempt: Attempt): void {
    const {
      delivery,
      owner: { queue },
    } = attempt;
    const timeoutMillis = this.#timeouts.get(delivery.task ?? "") ?? Infinity;
    this.jobs = freshIfEmpty(this.jobs);
    this.jobs.set(delivery.receipt, {
      attempt,
      since: this.age,
      timeoutMillis,
      askedAt: Infinity,
      hasTimedOut: false,
    });
    this.#jobsByQueue.set(queue, this.jobsOf(queue) + 1);
    this.jobsTaken++;
    this.lastJobAt = this.age;
    if (this.#unsent?.queue !== queue) this.flush();
    this.#unsent ??= { kind: "jobs", queue, deliveries: [] };
    this.#unsent.deliveries.push(pack(delivery));
  }

  flush(): void {
    if (this.#unsent) this.send(this.#unsent);
    this.#unsent = undefined;
  }

  /**
   * Sends an IPC message to the child process. A send error is ignored, because the process's exit
   * event follows.
   */
  send(order: Order): void {
    if (order.kind === "failure") this.#unreported++;
    this.#process.send({ mortarmq: order } satisfies Envelope<Order>, () => {});
  }

  /**
   * Advances `age` by `beatMillis`, and enforces deadlines. If a job ignores a request to stop, the
   * process is retired. It is killed once it has only such jobs left, or immediately if its event
   * loop is blocked.
   */
  tick(): void {
    this.age += beatMillis;
    if (this.age > this.#killAt) return this.kill();
    const isSilent = this.silentMillis >= stopMillis;
    // A responsive process reports its jobs' timeouts itself, so a job's deadline matters here only
    // if the process has stopped sending its status.
    const isStuck = (job: Placed) =>
      this.age - stopMillis > Math.min(job.askedAt, isSilent ? deadlineOf(job) : Infinity);
    const stuck = [...this.jobs.values()].filter(isStuck).length;
    if (stuck === 0) return;
    this.state = "retiring";
    if (isSilent || stuck === this.jobs.size) this.kill();
  }

  /**
   * Asks a process that has no jobs to clean up and exit. It is killed if it is still starting, or
   * takes longer than `exitMillisMax`.
   */
  dismiss(): void {
    if (this.state === "exiting") return;
    if (this.state === "starting") this.kill();
    else this.send({ kind: "exit" });
    this.state = "exiting";
    this.#killAt = this.age + exitMillisMax;
  }

  kill(): void {
    if (this.state === "serving") this.state = "retiring";
    this.isKilled = true;
    this.#killGroup();
  }

  #killGroup(): void {
    try {
      if (this.pid !== undefined) process.kill(-this.pid, "SIGKILL");
    } catch {
      // No process of the group is left.
    }
  }

  #onReport(report: Report): void {
    if (report.kind === "ready" && this.state === "starting") {
      this.state = "serving";
      this.#heardAt = this.age;
      this.#killAt = Infinity;
      this.version = report.manifest.version;
      this.#hasCallbacks = report.manifest.hasCallbacks;
      this.#timeouts = new Map(report.manifest.timeouts);
      this.#events.onReady(report.manifest);
    } else if (report.kind === "status") {
      this.#heardAt = this.age;
      for (const outcome of report.outcomes) {
        const attempt = this.jobs.get(outcome.receipt)?.attempt;
        if (!attempt) continue;
        const { owner, delivery } = attempt;
        this.jobs.delete(outcome.receipt);
        this.#jobsByQueue.set(owner.queue, this.jobsOf(owner.queue) - 1);
        // The callbacks for the events of a batch may run in any process.
        if (this.#hasCallbacks && !delivery.events) this.callbacks.set(outcome.receipt, undefined);
        owner.finish(outcome);
      }
      for (const receipt of report.unstarted) {
        const job = this.jobs.get(receipt);
        if (job) job.since = this.age;
      }
      this.#events.onStatus(this, report.memoryBytes);
    } else if (report.kind === "progress") {
      // An endless loop can report progress too, so this report does not update #heardAt.
      this.jobs.get(report.receipt)?.attempt.owner.report(report.receipt, report.json);
    } else if (report.kind === "log") {
      this.jobs.get(report.receipt)?.attempt.owner.log(report.receipt, report.part);
    } else if (report.kind === "steps") {
      const job = this.jobs.get(report.receipt);
      if (job) job.steps = report.running;
    } else if (report.kind === "renewed") {
      const job = this.jobs.get(report.receipt);
      if (job) job.renewedAt = this.age;
    } else if (report.kind === "timeout") {
      const job = this.jobs.get(report.receipt);
      if (!job) return;
      job.hasTimedOut = true;
      job.askedAt = Math.min(job.askedAt, this.age);
    } else if (report.kind === "wait") {
      const job = this.jobs.get(report.receipt);
      if (job) job.hasWaited = true;
    } else if (report.kind === "confirm") {
      const { receipt } = report;
      const confirming = this.jobs.get(receipt)?.attempt.owner.confirm!(receipt);
      void confirming?.then(() => this.send({ kind: "confirmed", receipt }));
    } else if (report.kind === "directory changed") {
      if (this.state === "serving") this.state = "retiring";
    } else if (report.kind === "finality") {
      const job = this.jobs.get(report.receipt);
      if (job) Object.assign(job.attempt, report.finality);
    } else if (report.kind === "called") {
      this.callbacks.get(report.receipt)?.();
      this.callbacks.delete(report.receipt);
    } else if (report.kind === "loaded") {
      this.#sources?.add(report.file, report.mtimeMs);
    } else if (report.kind === "reported") {
      this.#unreported--;
    } else if (report.kind === "dying") {
      this.#lastWords = { text: report.text, at: this.age, origin: report.origin };
    }
  }

  #describeEnd(status: number | null, signal: NodeJS.Signals | null): string {
    if (this.isKilled && this.state === "starting") {
      return `not ready after ${startMillisMax / 1000} s`;
    }
    if (signal === "SIGABRT") return "killed by SIGABRT, as when Node's heap is full";
    if (signal) return `killed by ${signal}`;
    const { text, at } = this.#lastWords;
    if (text && this.state === "starting") return text;
    // Quote the last uncaught exception only if it is recent. The app may have survived an older
    // one.
    return `exited with status ${status}${text && this.age - at <= stopMillis ? `: ${text}` : ""}`;
  }
}
