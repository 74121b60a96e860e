import { performance } from "node:perf_hooks";
import { nextTick } from "node:process";
import { setImmediate } from "node:timers";
import { setImmediate as nextTurn } from "node:timers/promises";

export interface Start {
  /** In which the handler was called. */
  readonly burst?: number;
}

interface Ready {
  order: number;
  /** Decides between equal orders. */
  ticket: number;
  resolve(): void;
}

/** A tick that a microtask schedules runs when no further microtask is left. */
export function afterMicrotasks(run: () => void): void {
  // The fake timers of Jest would never run it.
  if ("clock" in nextTick) setImmediate(run);
  else nextTick(run);
}

let burst = 0;
let isBurstOpen = false;

/** Numbers the stretches of code between which a timer or I/O can come. */
export function currentBurst(): number {
  if (!isBurstOpen) afterMicrotasks(endBurst);
  isBurstOpen = true;
  return burst;
}

function endBurst(): void {
  burst++;
  isBurstOpen = false;
}

/**
 * Hands answers to the branches of a handler in the broker's order, one in each turn of the event
 * loop. A replay does the same, so races and semaphores come out equal in both.
 */
export class Turns {
  /** Two calls of this run have overlapped. Until then no answer has to wait. */
  hasBranches = false;
  /** Only a checked run orders the answers to its requests. */
  isOn = false;
  /** The job has written to its stream, in this run or an earlier one. */
  hasChunks = false;
  /** The highest order that has been handed to the handler. */
  clock = 0;
  /** A timer or I/O has come just before the latest call. */
  isLate = false;
  /** When a call last returned, by `performance.now()`. */
  returnedAt = performance.now();
  /** In which the handler last made a call, or got a result. */
  #burst: number | undefined;
  readonly #start: Start | undefined;
  readonly #unanswered = new Set<Promise<unknown>>();
  readonly #ready: Ready[] = [];
  #calls = 0;
  #tickets = 0;

  constructor(start?: Start) {
    this.#start = start;
  }

  /** No two calls overlap at this moment. */
  get isAlone(): boolean {
    return this.#calls <= 1;
  }

  /** Counts a call of the handler until `leave`. If it `chains`, one right after it is not late. */
  enter(chains = true): void {
    if (++this.#calls > 1) this.hasBranches = true;
    this.isLate = (this.#burst ?? this.#start?.burst) !== burst;
    if (chains) this.#chain();
  }

  leave(chains = true): void {
    this.#calls--;
    if (chains) this.#chain();
  }

  #chain(): void {
    if (this.isOn) this.#burst = currentBurst();
  }

  advance(order = 0): void {
    this.clock = Math.max(this.clock, order);
  }

  /** Resolves to the answer when its turn has come, or at once if it has no order. */
  inOrder<T>(request: Promise<T>, orderOf: (answer: T) => number | undefined): Promise<T> {
    return this.isOn ? this.#inOrder(request, orderOf) : request;
  }

  /**
   * For work that has no order, and takes another time in a replay. Its branch goes on before any
   * other gets an answer.
   */
  next<T>(work: Promise<T>): Promise<T> {
    return this.inOrder(work, () => 0);
  }

  /**
   * Without the check, the answers of one batch would reach their branches together. A chunk that
   * follows one of them would then pass for a chunk after the join, and be refused only sometimes.
   * A job without chunks does get them together, as in 0.6.0, and as its replays will.
   */
  apart<T>(request: Promise<T>): Promise<T> {
    if (!this.hasBranches || !this.hasChunks || this.isOn) return request;
    // Node runs all microtasks between two immediates, so one turn of the loop serves the batch.
    return new Promise((resolve, reject) => {
      request.then(
        (answer) => setImmediate(resolve, answer),
        (error: unknown) => setImmediate(reject, error),
      );
    });
  }

  /** Resolves when all lower orders have had their turn. */
  at(order: number, ticket = ++this.#tickets): Promise<void> {
    return new Promise((resolve) => {
      if (this.#ready.push({ order, ticket, resolve }) === 1) void this.#handOver();
    });
  }

  async #inOrder<T>(request: Promise<T>, orderOf: (answer: T) => number | undefined): Promise<T> {
    const ticket = ++this.#tickets;
    this.#unanswered.add(request);
    let answer: T;
    try {
      answer = await request;
    } finally {
      this.#unanswered.delete(request);
    }
    const order = orderOf(answer);
    if (order !== undefined && this.hasBranches) await this.at(order, ticket);
    this.advance(order);
    return answer;
  }

  async #handOver(): Promise<void> {
    while (this.#ready.length > 0) {
      await nextTurn();
      if (this.#unanswered.size > 0) {
        // One of them may get a lower order.
        await Promise.allSettled(this.#unanswered);
        continue;
      }
      this.#ready.sort((a, b) => b.order - a.order || b.ticket - a.ticket);
      this.#ready.pop()!.resolve();
    }
  }
}
