import { createHash } from "node:crypto";
import type { UIMessageChunk } from "ai";
import { StepFailed } from "../entry.js";
import type { Duration, Job, StepOptions } from "../index.js";
import { toSaved } from "./values.js";

type Retries = "attempts" | "backoff" | "backoffMax" | "timeout";

export interface DurableOptions<Tool extends string = string> {
  /**
   * Begins the name of each step. Agents that run in parallel in one job need different names.
   * Default: the agent's `id`.
   */
  name?: string;
  /** Of each model request. By default it is `metered`, and has the job's retries. */
  model?: Pick<StepOptions, Retries | "metered">;
  /** By tool. By default a tool has one attempt, and its error goes to the model. */
  tools?: Partial<Record<Tool, Pick<StepOptions, Retries | "metered" | "atMostOnce">>>;
  /** A call that nobody has approved in this time is denied. Default: no limit. */
  approvalTimeout?: Duration;
  /** Returns the cost of a model request. Default: the sum of its tokens. */
  cost?: (usage: { modelId: string; inputTokens: number; outputTokens: number }) => number;
  /** Set it to false for a model that cannot stream. Each reply then appears when it is complete. */
  stream?: boolean;
}

const idCharsMax = 100;

/** By run of a handler: how often each name has been asked for. */
const uses = new WeakMap<object, Map<string, number>>();

/** One call of `generate` in one run of a job. */
export class AgentRun {
  readonly job: Job<unknown, never>;
  readonly options: DurableOptions;
  /** Rejects with an error that must reach the handler, such as a suspension. */
  readonly interruption: Promise<never>;
  #interrupt!: (error: unknown) => void;

  constructor(job: Job<unknown, never>, options: DurableOptions) {
    this.job = job;
    this.options = options;
    this.interruption = new Promise((_, reject) => (this.#interrupt = reject));
    if (!uses.has(job)) uses.set(job, new Map());
  }

  nameOf(what: string): string {
    return this.options.name ? `${this.options.name}.${what}` : what;
  }

  /** Some providers use the same call ids in each turn, and some put kilobytes into them. */
  nameOfCall(what: string, callId: string): string {
    const isUsable = callId.length <= idCharsMax && /^[\w.:|=-]*$/.test(callId);
    const id = isUsable ? callId : createHash("sha256").update(callId).digest("hex").slice(0, 16);
    const name = this.nameOf(`${what}:${id}`);
    const counts = uses.get(this.job)!;
    const count = (counts.get(name) ?? 0) + 1;
    counts.set(name, count);
    return count === 1 ? name : `${name}#${count}`;
  }

  /** Hides the end of a run from the SDK, which would report it as an error, and go on. */
  async guard<T>(call: () => Promise<T>): Promise<T> {
    try {
      return await call();
    } catch (error) {
      if (error instanceof StepFailed) throw error;
      return this.interrupt(error);
    }
  }

  /** Rejects `generate`, and leaves the SDK's loop waiting until it is garbage collected. */
  interrupt(error: unknown): Promise<never> {
    this.#interrupt(error);
    return new Promise(() => {});
  }

  /** Call it inside a step, where the job's signal also aborts at the step's timeout. */
  signalWith(other: AbortSignal | undefined): AbortSignal {
    return other ? AbortSignal.any([this.job.signal, other]) : this.job.signal;
  }

  write(chunk: UIMessageChunk): Promise<void> {
    return this.job.write(toSaved(chunk));
  }
}
