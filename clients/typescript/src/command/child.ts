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

/** A job in a process. Times are those of `Child.age`. */
export interface Placed {
  attempt: Attempt;
  since: number;
  timeoutMillis: number;
  /** When a step last began the timeout anew. */
  renewedAt?: number;
  /** When it was asked to stop. */
  askedAt: number;
  /** The process has said so. Without that, another job may have kept this one from running. */
  hasTimedOut: boolean;
  /** It has sent a wait. So its receipt may be void, and another worker may have the job. */
  hasWaited?: true;
  /** The steps that a timeout would fail, once the job has begun any step. */
  steps?: RetriedStep[];
}

export const deadlineOf = ({ since, renewedAt = since, timeoutMillis }: Placed): number =>
  renewedAt + timeoutMillis;

export interface ChildEvents {
  onReady(manifest: Manifest): void;
  onStatus(child: Child, memoryBytes: number): void;
  /** `how` is, for example, "killed by SIGSEGV". */
  onExit(child: Child, how: string): void;
}

const stopMillis = 3000;
const startMillisMax = 300_000;
const exitMillisMax = 10_000;

/** One process, as its supervisor sees it. */
export class Child {
  /** It runs one job at a time, of those that may have ended another process. */
  readonly isSolitary: boolean;
  /** By receipt. */
  jobs = new Map<string, Placed>();
  /** By receipt, from a job's outcome until its callbacks return: what to call then. */
  readonly callbacks = new Map<string, (() => void) | undefined>();
  /** A process that is retiring gets no further job. */
  state: "starting" | "serving" | "retiring" | "exiting" = "starting";
  /** Of the code that it has loaded. */
  version: string | undefined;
  jobsTaken = 0;
  /** The supervisor has killed it. */
  isKilled = false;
  /** Milliseconds, counted in ticks so that a pause of the supervisor is held against no job. */
  age = 0;
  /** Its age when it took its last job. */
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
    // In a group of its own it gets no Ctrl-C, and can be killed with all that it has started.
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
      // Its last messages are read first.
      setImmediate(() =>
        setImmediate(() => events.onExit(this, this.#describeEnd(status, signal))),
      );
    });
  }

  get pid(): number | undefined {
    return this.#process.pid;
  }

  /** For so long its event loop has been blocked. */
  get silentMillis(): number {
    return this.age - this.#heardAt;
  }

  /** The run whose uncaught error has ended the process, if that is known. */
  get culprit(): Origin | undefined {
    const { at, origin } = this.#lastWords;
    return this.#process.signalCode === null && this.age - at <= stopMillis ? origin : undefined;
  }

  get takesJobs(): boolean {
    // A job that crashes again would take the report of its last crash along.
    if (this.#unreported > 0) return false;
    return this.state === "serving" && this.#process.connected && this.silentMillis < stopMillis;
  }

  jobsOf(queue: string): number {
    return this.#jobsByQueue.get(queue) ?? 0;
  }

  /** The job leaves with the next flush. */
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

  /** An order that fails needs no answer, because the process's exit follows. */
  send(order: Order): void {
    if (order.kind === "failure") this.#unreported++;
    this.#process.send({ mortarmq: order } satisfies Envelope<Order>, () => {});
  }

  /**
   * Passes one beat. Retires the process if a job does not stop, and kills it when that harms no
   * other job.
   */
  tick(): void {
    this.age += beatMillis;
    if (this.age > this.#killAt) return this.kill();
    const isSilent = this.silentMillis >= stopMillis;
    // A process that answers tells of its timeouts itself.
    const isStuck = (job: Placed) =>
      this.age - stopMillis > Math.min(job.askedAt, isSilent ? deadlineOf(job) : Infinity);
    const stuck = [...this.jobs.values()].filter(isStuck).length;
    if (stuck === 0) return;
    this.state = "retiring";
    if (isSilent || stuck === this.jobs.size) this.kill();
  }

  /** Lets a process without jobs clean up and end. */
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
      // None of the group is left.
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
      // An endless loop can report progress too, so this is no sign of life.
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
    } else if (report.kind === "finality") {
      const { isUnrepeatable, isTimeoutFinal, hasFailedStep } = report;
      const job = this.jobs.get(report.receipt);
      if (job) Object.assign(job.attempt, { isUnrepeatable, isTimeoutFinal, hasFailedStep });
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
    // The app may have survived an older exception.
    return `exited with status ${status}${text && this.age - at <= stopMillis ? `: ${text}` : ""}`;
  }
}
