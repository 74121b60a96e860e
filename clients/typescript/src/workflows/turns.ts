import { performance } from "node:perf_hooks";
import { nextTick } from "node:process";
import { setImmediate } from "node:timers";
import { setImmediate as nextTurn } from "node:timers/promises";

export interface Start {
  /** The value of `currentBurst()` when the handler was called. */
  readonly burst?: number;
}

interface Ready {
  order: number;
  /** A counter that breaks ties between waiters with the same `order`. */
  ticket: number;
  resolve(): void;
}

/**
 * Calls `run` after all pending microtasks. It uses `nextTick`, whose callback runs only when the
 * microtask queue is empty if a microtask has scheduled it.
 */
export function afterMicrotasks(run: () => void): void {
  // Jest's fake timers replace nextTick, and would never run the callback.
  if ("clock" in nextTick) setImmediate(run);
  else nextTick(run);
}

let burst = 0;
let isBurstOpen = false;

/**
 * Returns the number of the current burst: a stretch of synchronous code and microtasks that no
 * timer or I/O callback interrupts.
 */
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
 * Delivers the broker's responses to a handler's branches in the order that the broker has
 * recorded, one per turn of the event loop. A replay does the same, so races and semaphores have
 * the same outcome in both.
 */
export class Turns {
  /** Whether two calls of this run have ever overlapped. Until then, no response has to wait. */
  hasBranches = false;
  /**
   * The highest `order` (completion sequence number) among the calls that have returned to the
   * handler.
   */
  clock = 0;
  /** Whether the latest call came after a timer or I/O, instead of directly after another call. */
  isLate = false;
  /** When a call last returned, by `performance.now()`. */
  returnedAt = performance.now();
  /** The value of `currentBurst()` when the handler last made a call or got a result. */
  #burst: number | undefined;
  readonly #start: Start | undefined;
  readonly #unanswered = new Set<Promise<unknown>>();
  readonly #ready: Ready[] = [];
  #calls = 0;
  #tickets = 0;

  constructor(start?: Start) {
    this.#start = start;
  }

  /** The number of calls in flight. */
  get calls(): number {
    return this.#calls;
  }

  /** Whether at most one call is in flight at this moment. */
  get isAlone(): boolean {
    return this.#calls <= 1;
  }

  /**
   * Counts a call of the handler as in flight until `leave`, and sets `isLate` if the call came
   * after a timer or I/O. If `chains` is true, a call that directly follows this one does not get
   * `isLate`.
   */
  enter(chains = true): void {
    if (++this.#calls > 1) this.hasBranches = true;
    this.isLate = (this.#burst ?? this.#start?.burst) !== burst;
    if (chains) this.#burst = currentBurst();
  }

  leave(chains = true): void {
    this.#calls--;
    if (chains) this.#burst = currentBurst();
  }

  advance(order = 0): void {
    this.clock = Math.max(this.clock, order);
  }

  /**
   * Resolves to the response of `request` after all responses with a lower `order` (completion
   * sequence number) have been delivered. A response without an order does not wait.
   */
  async inOrder<T>(request: Promise<T>, orderOf: (answer: T) => number | undefined): Promise<T> {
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

  /**
   * Like `inOrder`, for work that has no completion sequence number, and whose duration differs in
   * a replay. Its branch continues before any other branch gets a response.
   */
  next<T>(work: Promise<T>): Promise<T> {
    return this.inOrder(work, () => 0);
  }

  /**
   * Resolves after all waiters with a lower `order` (completion sequence number) have been
   * resolved.
   */
  at(order: number, ticket = ++this.#tickets): Promise<void> {
    return new Promise((resolve) => {
      if (this.#ready.push({ order, ticket, resolve }) === 1) void this.#handOver();
    });
  }

  async #handOver(): Promise<void> {
    while (this.#ready.length > 0) {
      await nextTurn();
      if (this.#unanswered.size > 0) {
        // Wait for the requests in flight, because the broker may record one of them as ending
        // earlier.
        await Promise.allSettled(this.#unanswered);
        continue;
      }
      this.#ready.sort((a, b) => b.order - a.order || b.ticket - a.ticket);
      this.#ready.pop()!.resolve();
    }
  }
}
