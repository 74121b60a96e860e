import { AsyncLocalStorage } from "node:async_hooks";
import { Suspended } from "../common/control.js";
import { MortarMQError } from "../common/errors.js";
import type { Log } from "../common/log.js";
import { senders } from "../common/sender.js";
import { interruptionOf, stepSignalOf, type Job } from "../worker/job.js";
import type { Outcome } from "../worker/leases.js";
import type { Attempt, Program } from "../worker/run.js";
import { Runner, timedOut } from "../worker/runner.js";
import { isInAnyStep } from "../workflows/steps.js";
import { waitInTurn, type Answer, type Change, type Store } from "../workflows/store.js";
import { allowUnhandled } from "../workflows/unawaited.js";
import type { Clock, Timer } from "./clock.js";
import type { ErrorPaths } from "./error-paths.js";
import type { Events } from "./events.js";
import type { Plan } from "./plan.js";

/** The state that all parts of one simulated run share. */
export interface World {
  plan: Plan;
  clock: Clock;
  events: Events;
  errorPaths: ErrorPaths;
  checksWaits: boolean;
  /**
   * Whether `sim.http()` was called and has seen a request. All runs of a search share this object.
   */
  http: { isWatched?: boolean; hasSeenRequest?: boolean };
  /**
   * Error messages about suspected duplicate POSTs. They fail the scenario if they are still here
   * when the scheduler has run the jobs. A later request can withdraw a message.
   */
  suspicions: Map<string, string>;
  /** Functions to call after the scenario has ended. */
  cleanups: (() => void)[];
}

/** The worker whose handler the current code runs in. It is undefined inside a fake service. */
export const callingWorker = new AsyncLocalStorage<SimulatedWorker | undefined>();

/**
 * The simulated time that a worker takes to learn of a cancel, or to abandon an aborted handler.
 */
const reactionMillis = 1000;
const runMillisMax = 86_400_000;

const verbs: Partial<Record<Change["action"], string>> = {
  fail: "fails",
  catch: "catches",
  wait: "waits for",
  cancel: "cancels",
  status: "sets",
  patch: "patches",
  suspend: "suspends",
  restart: "restarts",
};

/** Runs one delivery with the library's real Runner, and injects the faults of the current plan. */
export class SimulatedWorker {
  hasCrashed = false;
  isCancelled = false;
  /** How often the workflow had restarted before this run. */
  restarts = 0;
  /** Whether the handler has failed to return within a day of virtual time beyond its timeout. */
  isStuck = false;
  readonly #world: World;
  readonly #attempt: Attempt;
  readonly #runner: Runner;
  readonly #task: string;
  readonly #timeoutMillis: number | undefined;
  readonly #timers: Timer[] = [];
  #job: Job | undefined;
  #isAborted = false;
  #isOver = false;
  #inFlight = 0;
  #hasBranches = false;
  /**
   * Whether the fault plan's last chance to inject a fault was at the end of a service call.
   * Another chance before the next request to the broker would only repeat the same cases.
   */
  #isAfterCall = false;

  constructor(world: World, attempt: Attempt, program: Program, log: Log) {
    const { owner, delivery } = attempt;
    this.#world = world;
    this.#task = delivery.task!;
    this.#timeoutMillis = program.timeouts?.get(this.#task);
    const finish = (outcome: Outcome) =>
      void this.#finish(outcome).then(() => owner.finish(outcome));
    this.#attempt = { ...attempt, owner: { ...owner, finish } };
    const handler = (job: Job) => {
      this.#job = job;
      return program.handler(job);
    };
    const store = (queue: string) => this.#connect(program.store(queue));
    this.#runner = new Runner({ ...program, handler, store }, log);
  }

  /** The signal of the calling step, if that has its own timeout. */
  get stepSignal(): AbortSignal | undefined {
    return this.#job && stepSignalOf(this.#job);
  }

  /**
   * Identifies the calling job and step, with a value that stays the same across the job's runs.
   */
  get sender(): unknown[] {
    const { job } = this.#attempt.delivery;
    const step: unknown = isInAnyStep() && Reflect.get(senders.getStore()!, "name");
    return [this.#world.events.origins.get(job) ?? job, this.restarts, step];
  }

  get world(): World {
    return this.#world;
  }

  start(): void {
    this.#after(runMillisMax + (this.#timeoutMillis ?? 0), () => {
      this.isStuck = true;
      this.#runner.abandon([this.#attempt]);
    });
    callingWorker.run(this, () => this.#runner.start([this.#attempt]));
  }

  cancel(): void {
    this.isCancelled = true;
    this.#after(reactionMillis, () =>
      this.#runner.abort(this.#attempt, "JOB_CANCELLED", "the job is cancelled"),
    );
  }

  /**
   * Throws after a simulated crash. The handler's `finally` blocks still run in a simulation, but
   * must have no effect.
   */
  throwIfCrashed(): void {
    if (this.hasCrashed) throw staleDelivery("the worker has crashed");
  }

  /**
   * Simulates a request's trip to its receiver, during which other branches can run. Returns the
   * name of this visit of `point`, from `Plan.visit`.
   */
  async travel(point: string): Promise<string> {
    const { clock, plan } = this.#world;
    if (++this.#inFlight > 1) this.#hasBranches = true;
    await clock.nextTurn();
    this.#inFlight--;
    this.throwIfCrashed();
    const visit = plan.visit(point);
    if (this.#hasBranches && plan.choose(visit, ["delay"])) await clock.untilQuiet();
    this.throwIfCrashed();
    return visit;
  }

  beforeCall(name: string): void {
    if (!this.#job || this.hasCrashed || isInAnyStep()) return;
    const end = interruptionOf(this.#job);
    this.#world.errorPaths.onCall(this.#job, name, end);
    if (this.#world.checksWaits && end instanceof Suspended) {
      const finding =
        `${this.#task} calls ${name} while it only waits, because finally and catch blocks also ` +
        "run at each wait: clean up in a step and in hooks, or use sim.run({ checkWaits: false })";
      this.#world.events.fail(new Error(finding));
    }
  }

  afterCall(name: string): void {
    this.throwIfCrashed();
    this.#offerFaults(this.#world.plan.visit(`after ${name}`));
    this.#isAfterCall = true;
    this.throwIfCrashed();
  }

  #offerFaults(visit: string, mayAbort = !this.#isAborted): void {
    if (this.#isOver) return;
    const faults = ["crash"];
    if (mayAbort) faults.push("stop");
    if (mayAbort && this.#timeoutMillis) faults.push("timeout");
    const fault = this.#world.events.offer(visit, faults);
    if (!fault) return;
    this.#isAborted = true;
    this.hasCrashed = fault === "crash";
    if (fault === "timeout") {
      this.#runner.abort(this.#attempt, "TIMEOUT", timedOut(this.#timeoutMillis!));
    } else {
      this.#runner.abort(this.#attempt, "SHUTDOWN", "the worker is closing");
      this.#after(reactionMillis, () => this.#runner.abandon([this.#attempt]));
    }
  }

  #after(millis: number, action: () => void): void {
    this.#timers.push(this.#world.clock.after(millis, action));
  }

  async #finish({ suspended, nack }: Outcome): Promise<void> {
    if (this.#isOver) return;
    if (!suspended && !this.hasCrashed) {
      this.#offerFaults(this.#world.plan.visit(`before ${this.#task} ends`), false);
    }
    this.#isOver = true;
    const isDone = !suspended && !nack && !this.hasCrashed;
    const finding = isDone && this.#world.errorPaths.findingOf(this.#attempt.delivery.job);
    if (finding) this.#world.events.fail(new Error(finding));
    await this.#world.events.untilRest();
    for (const timer of this.#timers) timer.close();
  }

  #connect(store: Store): Store {
    const unlessCancelled = async (send: () => Promise<Answer>) => (this.isCancelled ? {} : send());
    const connected: Store = {
      steps: (...args) => store.steps(...args),
      children: (...args) => store.children(...args),
      hasParent: (job) => store.hasParent(job),
      write: (...args) => this.#send(() => store.write(...args)),
      begin: (...args) =>
        this.#record(`begins ${args[1]}`, () => unlessCancelled(() => store.begin(...args))),
      save: (...args) => this.#record(`saves ${args[1]}`, () => store.save(...args)),
      spawn: (...args) => this.#record(`starts ${args[1].name}`, () => store.spawn(...args)),
      change: (receipt, change) => {
        const send = () => store.change(receipt, change);
        const verb = verbs[change.action];
        if (!verb) return this.#send(send);
        // Skip the restart of a cancelled job, which keeps its steps for its hook.
        if (change.action === "restart") return this.#record(verb, () => unlessCancelled(send));
        return this.#record("name" in change ? `${verb} ${change.name}` : verb, send);
      },
      waitInOrder: (...args) => waitInTurn(connected, ...args),
    };
    return connected;
  }

  /**
   * Lets the fault plan inject a fault, and then sends a request that changes the workflow. As with
   * a real broker, the request of a cancelled job is applied first, and then fails with
   * JOB_CANCELLED.
   */
  async #record(what: string, send: () => Promise<Answer>): Promise<Answer> {
    const visit = await this.travel(`before ${this.#task} ${what}`);
    if (!this.#isAfterCall || this.#hasBranches) this.#offerFaults(visit);
    this.#isAfterCall = false;
    await this.#world.events.untilRest();
    const answer = await this.#send(send);
    if (this.isCancelled) throw new MortarMQError("JOB_CANCELLED", "the job is cancelled");
    return answer;
  }

  async #send(send: () => Promise<Answer>): Promise<Answer> {
    this.throwIfCrashed();
    if (this.#isOver) throw staleDelivery("the run has ended");
    return send();
  }
}

function staleDelivery(message: string): Error {
  const error = new MortarMQError("UNKNOWN_DELIVERY", message);
  allowUnhandled(error);
  return error;
}
