import { setImmediate as nextTurn } from "node:timers/promises";
import { toJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Session } from "./session.js";
import {
  isFinal,
  requestBytesMax,
  type Answer,
  type PendingSignal,
  type Saved,
  type Wait,
} from "./store.js";

/** The number of waits that one request may have. */
const waitsMax = 256;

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
}

/**
 * Ends concurrent waits in the order in which they became ready before the run. The broker numbers
 * waits in the order of their requests, and they return by those numbers, now and in each replay.
 * See docs/design/deploys.md.
 */
export class Line {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #positions = new Set<Position>();
  /** The signals that a wait of this run has consumed, or is about to. */
  readonly #claimed = new Set<PendingSignal>();
  #isSending = false;

  constructor(session: Session, failures: Failures) {
    this.#session = session;
    this.#failures = failures;
  }

  get isEmpty(): boolean {
    return this.#positions.size === 0;
  }

  hasOthersThan(position: Position): boolean {
    return this.#positions.size > Number(this.#positions.has(position));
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
      await this.#sendTogether(due);
      await nextTurn();
    }
    this.#isSending = false;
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
    const due: Position[] = [];
    for (const position of all) {
      if (position.isSent || due.length === waitsMax) break;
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
      if (position.needs) position.isSent = true;
      else this.leave(position);
    }
  }
}
