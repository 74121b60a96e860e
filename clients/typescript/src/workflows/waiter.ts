import { performance } from "node:perf_hooks";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { failuresOf } from "../common/delivery.js";
import { ConflictError, InvalidError, needsNewerBroker } from "../common/errors.js";
import { findTracer } from "../common/tracing.js";
import { spendingOf } from "./costs.js";
import type { Failures } from "./failures.js";
import type { Replay } from "./replay.js";
import { Interrupted, type Session } from "./session.js";
import {
  isFinal,
  type Answer,
  type Change,
  type Facts,
  type Saved,
  type Step,
  type Wait,
} from "./store.js";

/** Returns what is wrong with the signal that a step offers, if anything is. */
export type Check = (offered: Step) => Promise<string | undefined>;

/** What a call adds to its wait. */
export interface WaitPlan {
  check?: Check;
  /** The broker has the wait with other contenders, so it must get the request again. */
  isChanged?: boolean;
  /** Returns those for the request that creates the wait. */
  facts?(): Facts;
  /** Adds notes before a new wait is recorded. */
  prepare?(): Promise<void>;
  /** Is called when the broker has the wait, and before the job suspends. */
  announce?(): Promise<unknown>;
}

type Reply = Pick<Wait, "offer" | "set_aside">;

const pollMillis = 1000;
const lingerMillis = 2000;

/**
 * The waits of one run. In a strict task each is recorded and parked, and the job suspends for all
 * of them together. In any other task they take turns.
 */
export class Waiter {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #replay: Replay;
  /** What lets each parked wait go on, by name. */
  readonly #parked = new Map<string, () => void>();
  readonly #setAside = new Set<number>();
  /** By name: how many failures the handler had been told when the wait began. */
  readonly #open = new Map<string, number>();
  /** The waits that are over, and wait for their turn. */
  readonly #returning = new Set<string>();
  /** The steps that wait for a budget. */
  readonly #metered = new Set<string>();
  #isSuspending = false;
  /** The latest request for the order of a wait. */
  #ordering: Promise<Answer> | undefined;

  constructor(session: Session, failures: Failures, replay: Replay) {
    this.#replay = replay;
    this.#session = session;
    this.#failures = failures;
  }

  /** Reports whether the handler has not got the outcome of a wait yet. */
  isOpen(name: string): boolean {
    return this.#open.has(name) || this.#returning.has(name);
  }

  /** Returns the step when its wait is over, or ends the run. */
  async wait(saved: Saved, wait: Wait, plan: WaitPlan): Promise<Step> {
    const before = saved.steps.get(wait.name);
    const turn = this.#replay.request({
      name: wait.name,
      call: wait.kind === "set" ? "result" : "wait",
    });
    if (before && isFinal(before)) {
      this.#returning.add(wait.name);
      if (turn) await turn;
      if (!before.order && this.#replay.ordersWaits) await this.#takeOrder(wait);
      this.#returning.delete(wait.name);
      if (findTracer() && this.#wasWokenBy(before, saved)) this.#trace(before);
      return before;
    }
    this.#open.set(wait.name, this.#failures.told);
    try {
      if (turn) await turn;
      const step = await this.#untilOver(saved, wait, plan);
      if (before?.state !== "failed") this.#trace({ time: before?.time, ...step });
      return step;
    } finally {
      this.#open.delete(wait.name);
    }
  }

  /** Resolves when the job's key and queue are out of debt, or ends the run. */
  async meter(name: string): Promise<void> {
    const session = this.#session;
    const isInDebt = async () => {
      await this.#failures.save(name);
      await spendingOf(session.delivery).reports;
      return (await session.change({ action: "meter", hold: true })).budget;
    };
    this.#metered.add(name);
    this.#open.set(name, this.#failures.told);
    try {
      while (await session.work(isInDebt)) await this.#park(name);
    } catch (error) {
      // An older broker does not know the action.
      const isOld =
        needsNewerBroker(error) || (error instanceof InvalidError && error.status === 400);
      if (!isOld) throw error;
      throw new ConflictError(
        "UNSUPPORTED_VERSION",
        `step "${name}" is metered, which needs format version 9: ` +
          "upgrade or unpin the broker, or turn metered off",
      );
    } finally {
      this.#metered.delete(name);
      this.#open.delete(name);
    }
  }

  /** Asks one at a time, so that the waits keep the order of their ends. */
  #takeOrder(wait: Wait): Promise<unknown> {
    const session = this.#session;
    const earlier = this.#ordering;
    const send = async () => {
      await earlier;
      await this.#failures.save();
      return session.change({ action: "wait", ...wait, hold: true });
    };
    return session.work(() => {
      this.#ordering = send();
      return session.inOrder(this.#ordering);
    });
  }

  async #untilOver(saved: Saved, wait: Wait, plan: WaitPlan): Promise<Step> {
    const { check } = plan;
    const session = this.#session;
    const isForSignals = wait.kind === "signal" || wait.kind === "first";
    // A signal that is offered is taken in exactly one run, which then makes the span.
    const wantsOffers = isForSignals && Boolean(check ?? findTracer());
    const isNew = !saved.steps.has(wait.name);
    const mustAsk = isNew || plan.isChanged || (isForSignals && saved.signals.length > 0);
    let mayPark = wait.kind === "set" || !mustAsk;
    let reply: Reply = {};
    if (isNew && plan.prepare) await session.track(plan.prepare());
    let announce = isNew ? plan.announce : undefined;
    let facts: Facts | undefined;
    const factsOnce = () => {
      // A set has got its facts at its start.
      if (isNew && wait.kind !== "set")
        facts ??= session.notebook.attach(wait.name, plan.facts?.() ?? {});
      return facts;
    };
    while (session.strictness.isStrict && !session.hasOldBroker) {
      await session.afterTurn();
      const hold =
        announce !== undefined || this.#open.size > 1 || session.isBusy || this.#mayBeAbandoned();
      if (hold && mayPark) await this.#park(wait.name);
      const options = { hold: hold || undefined, check: wantsOffers || undefined };
      const step = await this.#send({ ...wait, ...reply, ...options }, isNew, factsOnce).catch(
        (error) => session.fallBack(error),
      );
      if (!step) break;
      if (step.state !== "waiting") return step;
      if (announce) await announce();
      announce = undefined;
      mayPark = !step.offer;
      reply = step.offer ? await session.track(this.#judge(step, check)) : {};
    }
    await session.untilIdle();
    // A metered step suspends the job first, because this wait may depend on its effect.
    while (this.#metered.size > 0) await session.untilIdle();
    return this.#send(wait, isNew, factsOnce);
  }

  async #send(wait: Wait, isNew: boolean, facts: () => Facts | undefined): Promise<Step> {
    const session = this.#session;
    const change = { action: "wait" as const, ...wait };
    const saveFailures = async () => {
      await this.#failures.save();
      change.facts = facts();
    };
    const { step } = await (wait.hold
      ? session.work(() => session.inOrder(saveFailures().then(() => session.change(change))))
      : session.suspend(change, `the job waits for "${wait.name}"`, saveFailures));
    if (isNew) session.onNewStep();
    return step!;
  }

  async #judge(offered: Step, check: Check | undefined): Promise<Reply> {
    const offer = offered.offer!;
    const problem = await check?.(offered);
    if (!problem) return { offer };
    if (!this.#setAside.has(offer)) this.#session.host?.warn(`a signal is set aside: ${problem}`);
    this.#setAside.add(offer);
    return { offer, set_aside: true };
  }

  /** Resolves when the wait may be over, or the run has ended. */
  #park(name: string): Promise<void> {
    return new Promise((resolve) => {
      this.#parked.set(name, resolve);
      if (!this.#isSuspending) void this.#suspendWhenIdle();
    });
  }

  #resume(names: string[]): void {
    for (const name of names) {
      this.#parked.get(name)?.();
      this.#parked.delete(name);
    }
  }

  async #suspendWhenIdle(): Promise<void> {
    const session = this.#session;
    const parked = () => [...this.#parked.keys()];
    this.#isSuspending = true;
    // While a long step keeps the job from suspending, the waits ask in turn.
    const poll = setInterval(() => this.#resume(parked().slice(0, 1)), pollMillis).unref();
    try {
      await this.#untilStalled();
      while (this.#parked.size > 0) {
        const steps = parked();
        const why = `the job waits for "${steps.join('", "')}"`;
        const change: Change =
          this.#metered.size > 0 ? { action: "meter" } : { action: "suspend", steps };
        const answer = await session
          .suspend(change, why, () => this.#failures.save())
          .catch((error) => session.fallBack(error));
        this.#resume(answer?.ready ?? steps);
        await this.#untilStalled();
      }
    } catch (error) {
      if (!session.isOver) session.stop(new Interrupted(parked().join(), error));
      this.#resume(parked());
    } finally {
      clearInterval(poll);
      this.#isSuspending = false;
    }
  }

  /**
   * A failure in a Promise.all leaves its waits open, while the handler goes on in a `catch`. That
   * may await other things between its calls, so it gets some time before the job suspends.
   */
  async #untilStalled(): Promise<void> {
    const session = this.#session;
    const mayGoOn = () =>
      !session.isOver && !session.end && performance.now() - session.lastCallEnded < lingerMillis;
    await session.untilIdle();
    while (this.#mayBeAbandoned() && mayGoOn()) {
      await sleep(20);
      await session.untilIdle();
    }
  }

  #mayBeAbandoned(): boolean {
    return this.#open.size > 0 && Math.max(...this.#open.values()) < this.#failures.told;
  }

  /** Reports whether a signal has ended a wait since the last run. */
  #wasWokenBy({ kind, winner, state, ended = "" }: Step, { steps }: Saved): boolean {
    const { strictness, delivery } = this.#session;
    const hasSignal = (winner?.kind ?? kind) === "signal" && state === "done";
    if (strictness.isStrict || !hasSignal || failuresOf(delivery) > 0) return false;
    return [...steps.values()].every(({ time = "" }) => time < ended);
  }

  #trace({ name, time }: Step): void {
    const { task } = this.#session.delivery;
    if (!task || this.#session.isDry) return;
    const attributes = { "mortarmq.task": task, "mortarmq.step": name };
    // The broker's clock may be ahead.
    const startTime = time ? new Date(Math.min(Date.parse(time), Date.now())) : undefined;
    void findTracer()?.({ kind: "wait", subject: name, attributes, startTime }, async () => {});
  }
}
