import { AsyncResource } from "node:async_hooks";
import * as timers from "node:timers";

// These are read before a simulation replaces them.
const { clearTimeout, setImmediate, setTimeout } = timers;

/** The longest real wait for I/O before the clock jumps to the next timer. */
const inputMillisMax = 10_000;
/** Node does not list all work of its thread pool, so each jump takes this share in real time. */
const realShare = 1 / 2000;
const inputResources = /Req|^(TCPSocket|Connect|Process)/;

/** A virtual timer or immediate, with the methods of Node's own. */
export class Timer {
  due = 0;
  readonly #pending: Set<Timer>;
  readonly #clock: Clock;
  readonly #callback: () => void;
  readonly #millis: number;
  readonly #repeats: boolean;
  readonly #context = new AsyncResource("MortarMQTimer", { requireManualDestroy: true });
  #hasRef = true;

  constructor(
    clock: Clock,
    pending: Set<Timer>,
    callback: () => void,
    millis = 0,
    repeats = false,
  ) {
    this.#clock = clock;
    this.#pending = pending;
    this.#callback = callback;
    this.#millis = millis;
    this.#repeats = repeats;
    this.refresh();
  }

  /** A poll in the background fires when time passes, but does not make it pass. */
  get movesClock(): boolean {
    return this.#hasRef || !this.#repeats;
  }

  fire(): void {
    this.close();
    if (this.#repeats) this.refresh();
    this.#context.runInAsyncScope(this.#callback);
  }

  refresh(): this {
    this.due = this.#clock.now + this.#millis;
    this.#pending.add(this);
    this.#clock.onActivity();
    return this;
  }

  close(): this {
    this.#pending.delete(this);
    this.#clock.onActivity();
    return this;
  }

  ref(): this {
    this.#hasRef = true;
    return this;
  }

  unref(): this {
    this.#hasRef = false;
    return this;
  }

  hasRef(): boolean {
    return this.#hasRef;
  }
}

/** The virtual time of one plan. It passes only while all code of the scenario waits. */
export class Clock {
  /** In milliseconds, as of `Date.now()`. */
  now: number;
  isRunning = true;
  /** How many calls hang on purpose. While one does, no I/O is awaited. */
  hangs = 0;
  readonly #immediates = new Set<Timer>();
  readonly #timers = new Set<Timer>();
  #resume: (() => void) | undefined;

  constructor(now: number) {
    this.now = now;
  }

  soon(callback: () => void): Timer {
    return new Timer(this, this.#immediates, callback);
  }

  after(millis: number, callback: () => void, repeats = false): Timer {
    return new Timer(this, this.#timers, callback, millis, repeats);
  }

  nextTurn(): Promise<void> {
    return new Promise((resolve) => this.soon(resolve));
  }

  /** Resolves when all other code has got as far as it can without time passing. */
  untilQuiet(): Promise<void> {
    return new Promise((resolve) => this.after(0, resolve));
  }

  onActivity(): void {
    this.#resume?.();
  }

  /** Fires immediates and timers until the work has ended. Those that are left never fire. */
  async drive(work: Promise<unknown>): Promise<void> {
    const stop = () => {
      this.isRunning = false;
      this.onActivity();
    };
    work.then(stop, stop);
    try {
      while (this.isRunning) {
        // All microtasks run before a real immediate.
        await new Promise((resolve) => setImmediate(resolve));
        if (!this.isRunning) break;
        const [next = this.#earliest(({ due }) => due <= this.now)] = this.#immediates;
        if (next) next.fire();
        else await this.#advance();
      }
    } finally {
      stop();
    }
    await work;
  }

  #earliest(matches: (timer: Timer) => boolean): Timer | undefined {
    return [...this.#timers].filter(matches).toSorted((a, b) => a.due - b.due)[0];
  }

  /** A handler that waits for a real database must not time out because the clock has jumped. */
  async #advance(): Promise<void> {
    const due = this.#earliest(({ movesClock }) => movesClock)?.due ?? Infinity;
    const mayAwaitInput = process.getActiveResourcesInfo().some((r) => inputResources.test(r));
    const realMillis = Math.min((due - this.now) * (mayAwaitInput ? 1 : realShare), inputMillisMax);
    const mustWait = due === Infinity || (this.hangs === 0 && realMillis > 1);
    if (mustWait && (await this.#awaitActivity(realMillis))) return;
    if (due === Infinity) throw new Error("the scenario awaits something that never happens");
    this.now = due;
  }

  #awaitActivity(realMillis: number): Promise<boolean> {
    return new Promise((resolve) => {
      // On a busy machine, the timer and the I/O may be ready in the same turn.
      const timer = setTimeout(() => setImmediate(resolve, false), realMillis);
      this.#resume = () => {
        this.#resume = undefined;
        clearTimeout(timer);
        resolve(true);
      };
    });
  }
}
