import { AsyncLocalStorage } from "node:async_hooks";
import { createHash } from "node:crypto";
import type { UIMessageChunk } from "ai";
import { failureNotes, hostKey, type AdapterHost } from "../common/adapter.js";
import { StepFailed } from "../entry.js";
import type { Duration, Job, StepOptions } from "../index.js";
import { restoreError, saveError, type SavedError } from "./errors.js";
import { fitsChunk, toSaved } from "./values.js";

type Retries = "attempts" | "backoff" | "backoffMax" | "timeout";

interface ToolOptions extends Pick<StepOptions, Retries | "metered" | "atMostOnce"> {
  /**
   * The tool is a part of the workflow instead of a step. It runs again in every replay, and can
   * use steps, waits, children and durable agents. It takes no other option.
   */
  workflow?: boolean;
}

export interface DurableOptions<Tool extends string = string> {
  /**
   * Begins the name of each step. Agents that run in parallel in one job need different names.
   * Default: the agent's `id`.
   */
  name?: string;
  /** Of each model request. By default it is `metered`, and has the job's retries. */
  model?: Pick<StepOptions, Retries | "metered">;
  /** By tool. By default a tool has one attempt, and its error goes to the model. */
  tools?: Partial<Record<Tool, ToolOptions>>;
  /** A call that nobody has approved in this time is denied. Default: no limit. */
  approvalTimeout?: Duration;
  /** Returns the cost of a model request. Default: the sum of its tokens. */
  cost?: (usage: { modelId: string; inputTokens: number; outputTokens: number }) => number;
  /**
   * Sends streaming requests, so that tokens reach the job's stream as they arrive. Otherwise each
   * reply appears when it is complete. Default: false, or true before edition 0.9.
   */
  stream?: boolean;
  /**
   * A streamed reply without a finish reason is a failure. Turn it off for a provider that sends
   * none. Default: true, or false before edition 0.9.
   */
  requireEnd?: boolean;
  /**
   * A chat's page gets the same parts as from the SDK's own stream, such as files, dynamic tools
   * and large results. If it is not set, the worker warns of each part that differs.
   */
  exactParts?: boolean;
}

/** How the approval of a call was decided. */
interface Verdict {
  approved: boolean;
  reason?: string;
  /** The name of the question, unless the agent's policy has decided alone. */
  question?: string;
  /** Why the policy has asked. */
  requestReason?: string;
}

/** What is saved with the failure of a step. */
interface Details {
  error?: SavedError;
  /** The reply that the SDK is going to reject. */
  reply?: unknown;
}

export const detailsOf = (failure: unknown): Details =>
  failureNotes.get(failure as object)?.details ?? {};

/** The call of a `workflow` tool that the caller is inside. */
export const toolCalls = new AsyncLocalStorage<{ job: object; name: string }>();

const idCharsMax = 100;

/** By run of a handler: how often each name has been asked for. */
const uses = new WeakMap<object, Map<string, number>>();

/** One call of `generate` in one run of a job. */
export class AgentRun {
  readonly job: Job<unknown, never>;
  readonly options: DurableOptions;
  /** Rejects with an error that must reach the handler, such as a suspension. */
  readonly interruption: Promise<never>;
  readonly host: AdapterHost;
  /** The rule `plainAgents`. */
  readonly isPlain: boolean;
  /** The failure of the latest request, if the SDK has still been given its reply. */
  rejection: Error | undefined;
  /** The name of the `workflow` tool's call that runs this agent. */
  readonly outerCall: string | undefined;
  /** By the id of the call. */
  readonly verdicts = new Map<string, Verdict>();
  #interrupt!: (error: unknown) => void;

  constructor(job: Job<unknown, never>, options: DurableOptions) {
    this.job = job;
    this.options = options;
    this.host = Reflect.get(job, hostKey);
    this.isPlain = this.host.rules.has("plainAgents");
    const outer = toolCalls.getStore();
    this.outerCall = outer?.job === job ? outer.name : undefined;
    this.interruption = new Promise((_, reject) => (this.#interrupt = reject));
    if (!uses.has(job)) uses.set(job, new Map());
  }

  nameOf(what: string): string {
    return [this.outerCall, this.options.name, what].filter(Boolean).join(".");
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

  /** An agent inside a tool talks to that tool, and not to the page. */
  get hasPage(): boolean {
    return !this.outerCall && !this.host.isInStep;
  }

  async write(chunk: UIMessageChunk): Promise<void> {
    if (this.hasPage) await this.job.write(toSaved(chunk));
  }

  /** Has `error` saved with the failure of the step that throws `thrown`. */
  note(
    thrown: object,
    error: unknown,
    more: { isCatchable?: boolean; reply?: unknown } = {},
  ): void {
    const { isCatchable, reply } = more;
    const details: Details = reply && fitsChunk(reply) ? { reply } : { error: saveError(error) };
    failureNotes.set(thrown, { details, isCatchable });
  }

  restore(saved: SavedError): unknown {
    if ("lostClass" in saved) {
      this.host.warn({
        place: `an agent's error of the class ${saved.lostClass}`,
        problem: "it is saved with its name, message and simple fields, but without its class",
        cure: "test its name instead of using instanceof",
      });
    }
    return restoreError(saved);
  }

  /** Names a difference from the plain agent that the rule `plainAgents` would remove. */
  warnOfEdition(place: string, problem: string): void {
    this.host.warn({ place, problem, cure: "use edition 0.9 with its rule plainAgents" });
  }
}
