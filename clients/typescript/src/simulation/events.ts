import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { inspect } from "node:util";
import { invalid, MortarMQError } from "../common/errors.js";
import { checkFlag, refuseUnknown } from "../common/options.js";
import { kindOf, type Plan } from "./plan.js";

export interface EventOptions {
  /** Adds the fault that it happens a second time, as a webhook may. Default false. */
  mayRepeat?: boolean;
}

interface Pending {
  action: () => unknown;
  isCertain: boolean;
  /** It becomes pending after this event. */
  repetition?: Pending;
}

const again = (name: string): string => `${name} again`;

const callingEvent = new AsyncLocalStorage<string>();

/** What happens outside the workers, such as a signal, a cancel or a deploy. */
export class Events {
  /** By job: a name that is the same if an event and its repetition publish it alike. */
  readonly origins = new Map<string, string>();
  /** For each event that may repeat, and for its repetition: the name of the former. */
  readonly #originals = new Map<string | undefined, string>();
  readonly #plan: Plan;
  readonly #pending = new Map<string, Pending>();
  /** By name: whether the event has happened and was accepted. */
  readonly #outcomes = new Map<string, boolean>();
  /** For each event in progress: how many jobs it waits for. */
  readonly #waits = new Map<string, number>();
  readonly #onRest: (() => void)[] = [];
  #failure: { error: unknown } | undefined;

  constructor(plan: Plan) {
    this.#plan = plan;
  }

  /** The event that happens when no job can run. */
  get next(): string | undefined {
    return [...this.#pending].find(([, { isCertain }]) => isCertain)?.[0];
  }

  /** The caller is inside an event. */
  get isCalling(): boolean {
    return callingEvent.getStore() !== undefined;
  }

  add(name: string, action: () => unknown, isCertain: boolean, options: EventOptions = {}): void {
    refuseUnknown("an event", options, { mayRepeat: 1 });
    const { mayRepeat = false } = options;
    checkFlag("mayRepeat", mayRepeat);
    if (typeof name !== "string" || !/^[^;#]+$/.test(name) || kindOf(name)) {
      throw invalid(
        `an event needs a name without ";" and "#" that no fault has, not ${inspect(name)}`,
      );
    }
    if (this.#outcomes.has(name)) throw invalid(`two events have the name "${name}"`);
    if (typeof action !== "function") {
      throw invalid(`the event "${name}" takes a function, such as () => handle.cancel()`);
    }
    this.#outcomes.set(name, false);
    // It may happen in the middle of a step, and must not count as part of that.
    this.#pending.set(name, {
      action: AsyncResource.bind(() => callingEvent.run(name, action)),
      isCertain,
    });
    if (!mayRepeat) return;
    this.add(again(name), action, false);
    this.#pending.get(name)!.repetition = this.#pending.get(again(name));
    this.#pending.delete(again(name));
    this.#originals.set(name, name).set(again(name), name);
  }

  onPublish(job: string, content: string): void {
    const event = this.#originals.get(callingEvent.getStore());
    if (event) this.origins.set(job, `${event} ${content}`);
  }

  happened(name: string): boolean {
    if (!this.#outcomes.has(name)) throw invalid(`the scenario has no event "${name}"`);
    return this.#outcomes.get(name)!;
  }

  /** Starts the events that the plan has at a visit, and returns the fault that it has there. */
  offer(visit: string, faults: string[]): string | undefined {
    let what: string | undefined;
    do {
      what = this.#plan.choose(visit, [...faults, ...this.names()]);
    } while (what && this.start(what));
    return what;
  }

  names(): string[] {
    return [...this.#pending.keys()];
  }

  /** Reports whether the name was that of a pending event. */
  start(name: string): boolean {
    const event = this.#pending.get(name);
    this.#pending.delete(name);
    if (event?.repetition) this.#pending.set(again(name), event.repetition);
    if (event) void this.#run(name, event.action);
    return event !== undefined;
  }

  /** Resolves when each event that has started has ended, or waits for a job. */
  async untilRest(): Promise<void> {
    if (this.#isBusy()) await new Promise<void>((resolve) => this.#onRest.push(resolve));
  }

  /** Lets the simulation go on while the calling event waits for a job. */
  async pause(wait: Promise<void>): Promise<void> {
    const name = callingEvent.getStore()!;
    this.#waits.set(name, (this.#waits.get(name) ?? 0) + 1);
    this.#notify();
    await wait;
    if (this.#waits.has(name)) this.#waits.set(name, this.#waits.get(name)! - 1);
  }

  #isBusy(): boolean {
    return [...this.#waits.values()].includes(0);
  }

  #notify(): void {
    if (!this.#isBusy()) for (const resolve of this.#onRest.splice(0)) resolve();
  }

  /** Fails the scenario, even if a job catches the error. */
  fail(error: unknown): void {
    this.#failure ??= { error };
  }

  throwIfFailed(): void {
    if (this.#failure) throw this.#failure.error;
  }

  async #run(name: string, action: () => unknown): Promise<void> {
    this.#waits.set(name, 0);
    try {
      await action();
      this.#outcomes.set(name, true);
    } catch (error) {
      const reason = error instanceof MortarMQError && error.reason;
      if (reason === "job_ended" || reason === "question_closed") {
        this.#plan.tell(() => `${name} is ignored: ${(error as Error).message}`);
      } else {
        this.fail(error);
      }
    } finally {
      this.#waits.delete(name);
      this.#notify();
    }
  }
}
