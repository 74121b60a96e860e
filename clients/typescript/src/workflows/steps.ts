import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { Reject } from "../common/control.js";
import { attemptsOf, type Attempts } from "../common/delivery.js";
import { MortarMQError } from "../common/errors.js";
import { tellOfLoss } from "../common/losses.js";
import { refuseUnknown } from "../common/options.js";
import { encodeRetries, parseJSON } from "../common/payload.js";
import { findTracer } from "../common/tracing.js";
import type { Failures } from "./failures.js";
import type { Session } from "./session.js";
import {
  encodeValue,
  largeValueBytesMax,
  type Notes,
  type RetriedStep,
  type Saved,
  type Step,
  type Store,
} from "./store.js";
import type { StepFunction, StepOptions } from "./types.js";

interface Running {
  steps: Steps;
  name: string;
  attempts?: Attempts;
}

const runningStep = new AsyncLocalStorage<Running>();

/** Calls the functions of one run's steps, and saves their values. */
export class Steps {
  readonly #session: Session;
  readonly #failures: Failures;
  /** The steps that a timeout would fail. */
  readonly #running = new Set<RetriedStep>();
  /** Two calls in place must not share their idempotency keys. */
  #idInPlace: string | undefined;

  constructor(session: Session, failures: Failures) {
    this.#session = session;
    this.#failures = failures;
  }

  /** The step of this run that the caller is inside. */
  get outer(): Running | undefined {
    const outer = runningStep.getStore();
    return outer?.steps === this ? outer : undefined;
  }

  /** Runs other code that a replay skips, as it does a step. */
  runInside<T>(name: string, run: () => T): T {
    return runningStep.run({ steps: this, name }, run);
  }

  /** Runs a step whose error goes to the handler, and counts against the job. */
  async runPlain(
    name: string,
    run: StepFunction<unknown>,
    saved: Saved,
    onThrow: () => void,
  ): Promise<Step> {
    const began = performance.now();
    let value: unknown;
    try {
      value = await this.#callFunction(name, run, saved);
    } catch (error) {
      onThrow();
      this.#failures.noteUnguarded(name);
      throw error;
    }
    return await this.#save(name, value, began);
  }

  /** Runs a step whose failures the broker counts. */
  async runGuarded(
    name: string,
    run: StepFunction<unknown>,
    saved: Saved,
    options: StepOptions | undefined,
  ): Promise<Step> {
    const { delivery, host } = this.#session;
    if (options) refuseUnknown("options", options, { attempts: 1, backoff: 1, backoffMax: 1 });
    const retried: RetriedStep = options ? { name, ...encodeRetries(options) } : { name };
    const attempts = attemptsOf({
      ...delivery,
      failures: saved.steps.get(name)?.failures ?? 0,
      max_attempts: retried.attempts ?? delivery.max_attempts,
    });
    this.#running.add(retried);
    host?.onSteps([...this.#running]);
    const began = performance.now();
    let value: unknown;
    try {
      value = await this.#callFunction(name, run, saved, attempts);
    } catch (error) {
      const timed = { ...retried, ...this.#notesOf(began) };
      return await this.#failures.count(timed, error, options !== undefined);
    } finally {
      this.#running.delete(retried);
      host?.onSteps([...this.#running]);
    }
    return await this.#save(name, value, began);
  }

  #callFunction(
    name: string,
    run: StepFunction<unknown>,
    { restarts }: Saved,
    attempts?: Attempts,
  ): Promise<unknown> {
    const { job, workflow = job, task } = this.#session.delivery;
    const id = workflow || (this.#idInPlace ??= randomUUID());
    const key = restarts > 0 ? `${id}.${restarts}:${name}` : `${id}:${name}`;
    const untimed = async () => runningStep.run({ steps: this, name, attempts }, run, { key });
    const timeout = this.#session.host?.timeout;
    const call = timeout ? () => timeout.time(name, untimed) : untimed;
    const tracer = findTracer();
    if (!tracer || !task) return call();
    const attributes = { "mortarmq.task": task, "mortarmq.step": name };
    return tracer({ kind: "step", subject: name, attributes }, call);
  }

  #notesOf(began: number): Notes {
    const { delivery, notes } = this.#session;
    if (!delivery.keeps_place) return notes;
    const millis = Math.max(Math.ceil(performance.now() - began), 1);
    return { checked: notes.checked, duration_ms: millis };
  }

  async #save(name: string, value: unknown, began: number): Promise<Step> {
    const session = this.#session;
    const notes = this.#notesOf(began);
    let json = "";
    try {
      json = encodeValue(value, largeValueBytesMax);
      tellOfLoss(session.strictness, `step "${name}"`, value);
    } catch (error) {
      const { message } = error as Error;
      // A retry would only repeat the step's effect, with the same end.
      throw session.stop(new Reject(json ? message : `step "${name}": ${message}`));
    }
    try {
      const saving = this.#failures.savePatches();
      if (saving) await saving;
      const save = (store: Store) => store.save(session.delivery.receipt, name, json, notes);
      const answer = session.store && (await session.inOrder(session.record(save)));
      session.onNewStep();
      // The first run gets the value as a replay will.
      return answer?.step ?? { name, kind: "step", state: "done", value: parseJSON(json) };
    } catch (error) {
      // A proxy would refuse it at each retry, after the step's effect.
      const isTooLarge = error instanceof MortarMQError && error.status === 413;
      throw isTooLarge ? session.stop(new Reject(`step "${name}": ${error.message}`)) : error;
    }
  }
}
