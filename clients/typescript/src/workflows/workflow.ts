import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Reject, Suspended } from "../common/control.js";
import type { Delivery } from "../common/delivery.js";
import { droppedField, findDropped } from "../common/dropped.js";
import { millis, type Duration } from "../common/duration.js";
import { invalid, MortarMQError, UnavailableError } from "../common/errors.js";
import { tellOfLoss } from "../common/losses.js";
import { refuseUnknown } from "../common/options.js";
import { formatPath } from "../common/path.js";
import { jobOptions, parseJSON } from "../common/payload.js";
import { ask, describeIssues } from "../common/schema.js";
import type { Strictness } from "../common/strictness.js";
import { describeFailures, PagedResults } from "./results.js";
import { Spawner } from "./spawner.js";
import {
  checkName,
  encodeValue,
  stepsMax,
  tryMillis,
  type NewChild,
  type Spawn,
  type Step,
  type Store,
  type Wait,
} from "./store.js";
import type {
  Calls,
  ChildOptions,
  ChildTask,
  Items,
  MapOptions,
  Results,
  SignalWaitOptions,
  StepFunction,
} from "./types.js";
import { allowUnhandled } from "./unawaited.js";

/** What a workflow needs of the attempt that runs it. */
export interface Host {
  /** Why the job's signal has aborted. */
  readonly reason: MortarMQError | undefined;
  /** The handler has returned, and the job is done. */
  readonly isDone: boolean;
  abort(code: "JOB_CANCELLED" | "LEASE_LOST", message: string): void;
  /** The broker has recorded a new step, which resets the job's failures. */
  onNewStep(): void;
  /** A wait is about to be sent, which may void the receipt. */
  onWait(): void;
  /** Stops waiting for the handler. */
  cutOff?: () => void;
}

/**
 * Ends a run for which the broker has no room. The job is given back, and loses no attempt. To its
 * handler that is one more wait.
 */
export class NoRoom extends Suspended {
  override name = "NoRoom";
}

type Prepare = (args: unknown, options: ChildOptions) => Promise<NewChild>;

/** How each Task makes a child. */
export const preparers = new WeakMap<object, Prepare>();

const childOptions = {
  queue: 1,
  delay: 1,
  key: 1,
  priority: 1,
  headers: 1,
  ...jobOptions,
} as const;
const noRoomCodes = new Set([
  "QUOTA_EXCEEDED",
  "STORAGE_HIGH_WATERMARK",
  "BACKPRESSURE",
  "RATE_LIMITED",
]);
const runningStep = new AsyncLocalStorage<{ workflow: Workflow; name: string }>();

/**
 * One run of a workflow. It is made at the handler's first call.
 *
 * 1. Once `#end` is set it is the outcome of the run, whatever the handler catches.
 * 2. A wait may void the receipt. So none is under way together with a step, a spawn or another
 *    wait.
 */
export class Workflow implements Calls {
  /** Resolves when the wait that is under way has its answer. */
  pendingWait: Promise<void> | undefined;
  /** The handler has begun a step, a child or a wait in this run. */
  stepBegan = false;
  readonly #delivery: Delivery;
  readonly #strictness: Strictness;
  /** A task that is called in place has neither. */
  readonly #store: Store | undefined;
  readonly #host: Host | undefined;
  readonly #names = new Set<string>();
  readonly #unfinished = new Set<string>();
  readonly #working = new Set<Promise<unknown>>();
  #saved: Promise<Map<string, Step>> | undefined;
  #end: Error | undefined;
  #callsAfterEnd = 0;
  /** Two calls in place must not share their idempotency keys. */
  #idInPlace: string | undefined;
  /** The handler has ended, so calls that it has left behind go no further. */
  #isOver = false;

  constructor(delivery: Delivery, strictness: Strictness, store?: Store, host?: Host) {
    this.#delivery = delivery;
    this.#strictness = strictness;
    this.#store = store;
    this.#host = host;
  }

  get isSuspended(): boolean {
    return this.#end instanceof Suspended && !(this.#end instanceof NoRoom);
  }

  step(name: string, run: StepFunction<unknown>): Promise<unknown> {
    return this.#perform(name, "step", async (saved) => {
      if (typeof run !== "function") {
        throw invalid(`step "${name}" takes a function, so that a replay can skip it`);
      }
      return saved ? (saved.value ?? null) : this.#work(() => this.#runStep(name, run));
    });
  }

  call(name: string, task: ChildTask, args: unknown, options: ChildOptions): Promise<unknown> {
    return this.#perform(name, "set", async (saved) => {
      refuseUnknown("call", options, childOptions);
      const results = await this.#join(name, saved, false, async () => {
        const child = await preparerOf(task)(args, options);
        await this.#spawn({ name, queue: child.queue, first: 0, children: [child], seal: true });
      });
      return results.at(0);
    });
  }

  map(name: string, task: ChildTask, items: Items, options: MapOptions): Promise<Results<unknown>> {
    return this.#perform(name, "set", (saved) => {
      refuseUnknown("map", options, { allowFailures: 1, cursor: 1, ...childOptions });
      const { allowFailures = false, cursor, ...ofChildren } = options;
      if (cursor && typeof items !== "function") {
        throw invalid(
          `with a cursor, the items of "${name}" must be a function of the last cursor`,
        );
      }
      const prepare = preparerOf(task);
      return this.#join(name, saved, allowFailures, async () => {
        const queue = options.queue ?? task.queue;
        const spawner = new Spawner(
          {
            name,
            queue,
            items,
            cursor,
            strictness: this.#strictness,
            prepare: (item) => prepare(item, ofChildren),
            send: (spawn) => this.#spawn(spawn),
          },
          saved,
        );
        // A replay skips the list, as it does a step.
        if (await runningStep.run({ workflow: this, name }, () => spawner.run())) return;
        const advice = "give them a fixed order, save them in a step, or use a cursor";
        throw this.#stop(
          new Reject(
            `the items of "${name}" have changed since an earlier run started ` +
              `${saved!.children!.spawned} of its children: ${advice}`,
          ),
        );
      });
    });
  }

  wait(name: string, limit: Duration | Date): Promise<void> {
    return this.#perform(name, "wait", async (saved) => {
      await this.#wait(saved, { name, kind: "wait", ...deadlineOf(limit) });
    });
  }

  waitForSignal(signal: string, options: SignalWaitOptions): Promise<unknown> {
    const { step: name = signal, timeout, schema } = options;
    return this.#perform(name, "signal", async (saved) => {
      refuseUnknown("waitForSignal", options, { timeout: 1, step: 1, schema: 1 });
      checkName("a signal", signal);
      const { state, value = null } = await this.#wait(saved, {
        name,
        kind: "signal",
        signal,
        ...(timeout !== undefined && deadlineOf(timeout)),
      });
      if (state === "timed_out") return undefined;
      if (!schema) return value;
      const checked = await schema["~standard"].validate(value);
      if (checked.issues) {
        throw invalid(`the value of the signal "${signal}" is refused: ${describeIssues(checked)}`);
      }
      const dropped = await ask(schema, findDropped(value, checked.value));
      if (dropped) {
        this.#strictness.warn({
          place: `signal "${signal}"`,
          path: formatPath(dropped),
          ...droppedField,
        });
      }
      return checked.value;
    });
  }

  async hasBegun(): Promise<boolean> {
    this.#saved ??= this.#readSteps();
    return (await this.#saved).size > 0;
  }

  /**
   * Reports whether a parent may wait for the job's result. One may if a task is stopped before the
   * broker has answered.
   */
  hasParent(): Promise<boolean> {
    return this.#request((store) => store.hasParent(this.#delivery.job)).catch(() =>
      Boolean(this.#end && this.#delivery.task),
    );
  }

  /**
   * Returns or throws the outcome of a run whose handler has ended. A suspension returns undefined.
   */
  async conclude(handler: PromiseSettledResult<unknown>): Promise<unknown> {
    const [unawaited] = this.#isOver ? [] : this.#unfinished;
    this.#isOver = true;
    // Promise.all rejects at the first failure. The other steps have their effects, so they must
    // still be saved.
    await Promise.allSettled([...this.#working, this.pendingWait]);
    if (this.isSuspended) return undefined;
    if (this.#end) throw this.#end;
    if (handler.status === "rejected") throw handler.reason;
    if (unawaited) {
      throw this.#stop(invalid(`the handler has returned without awaiting "${unawaited}"`));
    }
    return handler.value;
  }

  /**
   * Takes a name for this run, and calls `operation` with what earlier runs have recorded under it.
   */
  #perform<T>(
    name: string,
    kind: Step["kind"],
    operation: (saved: Step | undefined) => Promise<T>,
  ): Promise<T> {
    if (this.#end && ++this.#callsAfterEnd > stepsMax) {
      // No workflow has so many steps. This is a loop that catches everything, and would hold its
      // slot for ever.
      this.#host?.cutOff?.();
      return new Promise(() => {});
    }
    if (this.#host?.isDone) {
      // The job is done, so there is nothing left to refuse.
      this.#strictness.warn({
        place: `${kind} "${name}"`,
        problem: "it is called after the handler has returned, and is not saved",
        cure: "await it; forEach and setTimeout do not await their callbacks",
      });
    }
    const perform = async () => {
      this.#throwIfEnded();
      checkName("a step", name);
      const outer = runningStep.getStore();
      if (outer?.workflow === this) {
        throw invalid(`"${name}" is inside "${outer.name}", which a replay would skip`);
      }
      if (this.#names.has(name)) {
        throw invalid(
          `the name "${name}" is used twice in this workflow: in a loop, add a number to it, ` +
            `or give waitForSignal a step`,
        );
      }
      if (kind !== "step" && !this.#store) {
        throw invalid(`"${name}" needs a job: publish the task, or use app.testing()`);
      }
      this.stepBegan = true;
      this.#names.add(name);
      this.#unfinished.add(name);
      try {
        this.#saved ??= this.#readSteps();
        const saved = (await this.#saved).get(name);
        if (saved && saved.kind !== kind) {
          throw invalid(`"${name}" was saved as a ${saved.kind}: give this ${kind} a new name`);
        }
        return await operation(saved);
      } finally {
        this.#unfinished.delete(name);
      }
    };
    const call: Promise<T> = perform().catch((error: unknown) => {
      // The end of a run rejects all its calls. One that nobody awaits any more must not end the
      // process.
      if (this.#end || this.#isOver) {
        call.catch(() => {});
        allowUnhandled(error);
      }
      throw error;
    });
    return call;
  }

  async #readSteps(): Promise<Map<string, Step>> {
    const steps = new Map<string, Step>();
    if (!this.#delivery.workflow) return steps;
    let after: string | undefined;
    do {
      const page = await this.#request((store) => store.steps(this.#delivery.job, after));
      for (const step of page.items) steps.set(step.name, step);
      after = page.next;
    } while (after);
    return steps;
  }

  async #runStep(name: string, run: StepFunction<unknown>): Promise<unknown> {
    const { job, workflow = job } = this.#delivery;
    let value: unknown;
    try {
      value = await runningStep.run({ workflow: this, name }, run, {
        key: `${workflow || (this.#idInPlace ??= randomUUID())}:${name}`,
      });
    } catch (error) {
      this.#names.delete(name); // the handler may try it again
      throw error;
    }
    let json: string | undefined;
    try {
      json = encodeValue(value);
      tellOfLoss(this.#strictness, `step "${name}"`, value);
    } catch (error) {
      const { message } = error as Error;
      // A retry would only repeat the step's effect, with the same end.
      throw this.#stop(new Reject(json ? message : `step "${name}": ${message}`));
    }
    const earlier = this.#store && (await this.#save(name, json));
    this.#host?.onNewStep();
    // The first run gets the value as a replay will.
    return earlier ? (earlier.value ?? null) : parseJSON(json);
  }

  async #save(name: string, json: string): Promise<Step | undefined> {
    try {
      return await this.#request((store) => store.save(this.#delivery.receipt, name, json));
    } catch (error) {
      // A proxy would refuse it at each retry, after the step's effect.
      const isTooLarge = error instanceof MortarMQError && error.status === 413;
      throw isTooLarge ? this.#stop(new Reject(`step "${name}": ${error.message}`)) : error;
    }
  }

  async #join(
    name: string,
    saved: Step | undefined,
    allowFailures: boolean,
    spawn: () => Promise<void>,
  ): Promise<Results<unknown>> {
    if (!saved || saved.state === "spawning") await this.#work(spawn);
    const set = await this.#wait(saved, { name, kind: "set", allow_failures: allowFailures });
    const read = (query: object) =>
      this.#request((store) => store.children(this.#delivery.job, { set: name, ...query }));
    // A retry may change these outcomes, so the handler must not act on them.
    if (set.state === "failed") {
      await this.#work(async () =>
        Promise.reject(this.#stop(new Reject(await describeFailures(set, read)))),
      );
    }
    return new PagedResults(set, read, allowFailures);
  }

  #spawn(spawn: Spawn): Promise<void> {
    this.#throwIfEnded();
    return this.#request((store) => store.spawn(this.#delivery.receipt, spawn));
  }

  /** Runs something that needs the receipt, and holds back waits meanwhile. */
  async #work<T>(run: () => Promise<T>): Promise<T> {
    while (this.pendingWait) await this.pendingWait;
    this.#throwIfEnded();
    const work = run();
    this.#working.add(work);
    try {
      return await work;
    } finally {
      this.#working.delete(work);
    }
  }

  async #wait(saved: Step | undefined, wait: Wait): Promise<Step> {
    if (saved?.state === "done" || saved?.state === "timed_out") return saved;
    // In that turn, other branches of a Promise.all begin their next step, or fail the handler.
    await nextTurn();
    while (this.#working.size > 0 || this.pendingWait) {
      await Promise.allSettled([...this.#working, this.pendingWait]);
      await nextTurn();
    }
    this.#throwIfEnded();
    this.#host?.onWait();
    let onAnswer!: () => void;
    this.pendingWait = new Promise((resolve) => (onAnswer = resolve));
    try {
      const step = await this.#request((store) => store.wait(this.#delivery.receipt, wait));
      if (!saved) this.#host?.onNewStep();
      if (!step) throw this.#stop(new Suspended(`the job waits for "${wait.name}"`));
      return step;
    } finally {
      this.pendingWait = undefined;
      onAnswer();
    }
  }

  /** Repeats a request through an outage, in which leases stand still. */
  async #request<T>(send: (store: Store) => Promise<T>): Promise<T> {
    for (const began = performance.now(); ; await sleep(200)) {
      try {
        return await send(this.#store!);
      } catch (error) {
        if (!(error instanceof MortarMQError)) throw error;
        const { code, reason, message } = error;
        if (reason === "workflow_limit") throw this.#stop(new Reject(message));
        if (code === "JOB_CANCELLED") {
          this.#host?.abort(code, "the job is cancelled");
        } else if (code === "UNKNOWN_DELIVERY" || code === "STALE_OWNER") {
          this.#host?.abort("LEASE_LOST", `the lease is lost: ${message}`);
        } else if (noRoomCodes.has(code)) {
          // Its children may need this slot to make room.
          if (performance.now() - began >= tryMillis) throw this.#stop(new NoRoom(message));
        } else if (!(error instanceof UnavailableError)) {
          throw error;
        }
        if (this.#host?.reason) throw this.#stop(this.#host.reason);
      }
    }
  }

  #stop(end: Error): Error {
    this.#end ??= end;
    allowUnhandled(this.#end);
    return this.#end;
  }

  #throwIfEnded(): void {
    const end = this.#end ?? this.#host?.reason;
    if (end) throw this.#stop(end);
    if (this.#isOver) throw invalid("the handler of this job has ended");
  }
}

function preparerOf(task: ChildTask): Prepare {
  const prepare = preparers.get(task);
  if (!prepare) throw invalid("a child needs a task, as app.task returns it");
  return prepare;
}

function deadlineOf(limit: Duration | Date): Pick<Wait, "timeout" | "until"> {
  // A duration that is computed from the clock is negative when the job wakes.
  if (typeof limit !== "object") {
    const duration = typeof limit === "number" ? Math.max(limit, 0) : limit;
    return { timeout: `${millis("a wait", duration, 0, "400d")}ms` };
  }
  if (!Number.isFinite(limit?.getTime?.())) {
    throw invalid("the end of a wait must be a duration or a valid Date");
  }
  return { until: limit };
}
