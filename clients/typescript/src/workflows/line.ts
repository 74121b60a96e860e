import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";
import { setImmediate as nextTurn } from "node:timers/promises";
import { toJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Session } from "./session.js";
import {
  arrivalsPerMilli,
  isFinal,
  requestBytesMax,
  type Answer,
  type PendingSignal,
  type Saved,
  type Wait,
} from "./store.js";

/** The number of waits that one request may have. */
const waitsMax = 256;
/** How often a run asks about its waits while a step keeps the job from suspending. */
export const pollMillis = 1000;
const timerMillisMax = 2 ** 31 - 1;

/** The position of one wait in the line. */
export interface Position {
  readonly wait: Wait;
  readonly saved: Saved;
  /** When the earliest event came that can end the wait, or Infinity if none had come. */
  arrival: number;
  /** That event, if it is a signal that no wait has consumed. */
  signal?: PendingSignal;
  /**
   * Says why the wait's response is not enough to return: a `first` must still ask for the result
   * of its child, and a failure must still be thrown.
   */
  needs?: "result" | "throw";
  request?: { build(): Wait; resolve(answer: Promise<Answer>): void };
  isSent?: boolean;
  /** Whether the wait has been in line while the handler had calls that it does not join. */
  mayRace?: boolean;
}

/**
 * Ends concurrent waits in the order in which they became ready before the run. The broker numbers
 * waits in the order of their requests, and they return by those numbers, now and in each replay.
 * A wait that may be in a race also leaves the handler time to act on the one before it.
 * See docs/design/deploys.md.
 */
export class Line {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #positions = new Set<Position>();
  /** The signals that a wait of this run has consumed, or is about to. */
  readonly #claimed = new Set<PendingSignal>();
  readonly #untilRest: () => Promise<void>;
  #isSending = false;
  /** The latest ready wait to have returned, unless the handler has come to rest since. */
  #last: { arrival: number; returnedAt: number } | undefined;
  /** Is set from when a wait is held back until the handler comes to rest. */
  #timer: NodeJS.Timeout | undefined;

  /** `untilRest` resolves when the handler has nothing under way except waits. */
  constructor(session: Session, failures: Failures, untilRest: () => Promise<void>) {
    this.#untilRest = untilRest;
    this.#session = session;
    this.#failures = failures;
  }

  get isEmpty(): boolean {
    return this.#positions.size === 0;
  }

  hasOthersThan(position: Position): boolean {
    return this.#positions.size > Number(this.#positions.has(position));
  }

  /** Reports whether the handler may still be acting on a wait that became ready earlier. */
  isEarly(position: Position): boolean {
    return this.#millisBefore(position) > 0;
  }

  /** Notes that a wait has got its response, which begins the gap before the next ready wait. */
  onAnswer({ arrival }: Position): void {
    if (arrival < Infinity && arrival > (this.#last?.arrival ?? 0))
      this.#last = { arrival, returnedAt: performance.now() };
  }

  /** Finds the position of a wait. If it is ready, it blocks the later waits until `leave`. */
  join(saved: Saved, wait: Wait): Position {
    const position = { wait, saved, arrival: 0 };
    this.moveOn(position);
    return position;
  }

  /** Moves a wait to the next event that can end it, as when its signal has failed validation. */
  moveOn(position: Position): void {
    const { wait, saved, arrival: passed } = position;
    const before = saved.steps.get(wait.name);
    this.#claimed.delete(position.signal!);
    position.arrival = before?.arrival ?? Infinity;
    position.signal = undefined;
    position.needs = before?.children?.failed && !wait.allow_failures ? "throw" : undefined;
    // A new question takes no signal that came before it.
    const isOpen = before ? !isFinal(before) : !wait.question;
    for (const name of isOpen ? (wait.sets ?? []) : []) {
      const { arrival = Infinity } = saved.steps.get(name) ?? {};
      if (arrival < position.arrival) Object.assign(position, { arrival, needs: "result" });
    }
    for (const signal of isOpen ? saved.signals : []) {
      const { name, unasked, arrival = Infinity } = signal;
      const isWanted = name === wait.signal || wait.signals?.includes(name);
      const isFree = !unasked && !this.#claimed.has(signal);
      if (isWanted && isFree && passed < arrival && arrival < position.arrival)
        Object.assign(position, { arrival, signal, needs: undefined });
    }
    if (position.signal) this.#claimed.add(position.signal);
    if (position.arrival < Infinity) this.#positions.add(position);
    else this.leave(position);
  }

  leave(position: Position): void {
    position.arrival = Infinity;
    position.signal = position.needs = position.isSent = undefined;
    if (this.#positions.delete(position) && !this.isEmpty) this.#advance();
  }

  /** Sends the request that `build` returns, after those of the waits that were ready earlier. */
  send(position: Position, build: () => Wait): Promise<Answer> {
    return new Promise((resolve) => {
      position.request = { build, resolve };
      this.#positions.add(position);
      this.#advance();
    });
  }

  #advance(): void {
    if (this.#isSending) return;
    this.#isSending = true;
    void this.#session.track(this.#sendAll());
  }

  async #sendAll(): Promise<void> {
    // Wait one turn before each request, so that the handler can open the other waits of a race.
    await nextTurn();
    for (let due = this.#due(); due.length > 0; due = this.#due()) {
      const millis = due[0]!.mayRace ? this.#millisBefore(due[0]!) : 0;
      if (millis > 0) {
        this.#holdBack(millis);
        break;
      }
      await this.#sendTogether(due);
      await nextTurn();
    }
    this.#isSending = false;
  }

  /**
   * Returns what is left of the time that lay between the last wait's event and this one's. A
   * worker that had been running would have noticed the later event at its next poll at best.
   */
  #millisBefore({ arrival }: Position): number {
    const last = this.#last;
    if (!last || this.#session.finishing || arrival <= last.arrival || arrival === Infinity)
      return 0;
    const gap = Math.max((arrival - last.arrival) / arrivalsPerMilli, pollMillis);
    return last.returnedAt + gap - performance.now();
  }

  /**
   * Advances the line after `millis`, or once the handler is at rest. The pause does not count as
   * work, because a step's failure reaches the handler only after all work.
   */
  #holdBack(millis: number): void {
    if (!this.#timer) void this.#advanceAtRest();
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#advance(), Math.min(millis, timerMillisMax)).unref();
  }

  async #advanceAtRest(): Promise<void> {
    await this.#untilRest();
    clearTimeout(this.#timer);
    this.#timer = this.#last = undefined;
    this.#advance();
  }

  /** Returns the waits whose requests can be sent now, earliest first. */
  #due(): Position[] {
    const all = [...this.#positions];
    if (!all.every(({ request, isSent }) => request ?? isSent)) return [];
    all.sort((a, b) => a.arrival - b.arrival || 0);
    // A failure cannot lose a race if the handler joins all its calls. It is then thrown last, so
    // that it is not saved as caught before the handler has seen it.
    const { host, turns } = this.#session;
    const isJoined = (host?.branches.count ?? 1) >= turns.calls;
    for (const position of all) position.mayRace ||= !isJoined;
    const due: Position[] = [];
    for (const position of all) {
      if (position.isSent || due.length === waitsMax) break;
      if (due.length > 0 && position.mayRace && position.arrival < Infinity) break;
      if (position.needs === "throw" && isJoined) position.needs = undefined;
      due.push(position);
      if (position.needs) break;
    }
    return due;
  }

  async #sendTogether(due: Position[]): Promise<void> {
    const session = this.#session;
    const send = async () => {
      await this.#failures.save();
      const waits: Wait[] = [];
      let bytes = 0;
      for (const { request } of due) {
        const wait = request!.build();
        bytes += Buffer.byteLength(toJSON(wait));
        if (bytes > requestBytesMax && waits.length > 0) break;
        waits.push(wait);
      }
      due.length = waits.length;
      return session.record((store) => store.waitInOrder(session.delivery.receipt, waits));
    };
    const answers = (async () => session.work(send))();
    // No call that ends after these waits may return before them.
    await session.turns.inOrder(answers, () => undefined).catch(() => {});
    for (const [i, position] of due.entries()) {
      const answer = answers.then((all) => all[i]!);
      position.request!.resolve(session.track(session.inOrder(answer)));
      position.request = undefined;
      this.onAnswer(position);
      if (position.needs) position.isSent = true;
      else this.leave(position);
    }
  }
}
