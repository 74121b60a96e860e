import { performance } from "node:perf_hooks";

const backlogMillis = 30_000;
const shortJobMillis = 2;

/** The workers of a process share a thread or a supervisor, and one line is enough for all. */
let isGiven = false;

/** Finds out whether a worker mostly waits for the broker, because its jobs are very short. */
export class BacklogHint {
  readonly #text: string;
  #since = performance.now();
  #jobs = 0;
  #jobsMillis = 0;

  constructor(isSubscriber: boolean) {
    this.#text =
      `for ${backlogMillis / 1000} s it has had a backlog of very short ` +
      `${isSubscriber ? "events" : "jobs"}, so it mostly waits for the broker. It would be many ` +
      "times faster with --work-ahead --concurrency 100 (in code, workAhead and concurrency)" +
      (isSubscriber ? ", or as a batchSubscriber" : "");
  }

  onDone(millis: number): void {
    this.#jobs++;
    this.#jobsMillis += millis;
  }

  /**
   * Takes whether a receive has filled all free slots. The receive in an ack does not wait, so an
   * empty queue or a rate limit prevents that. Returns the hint when it is due.
   */
  onAnswer(isFull: boolean): string | undefined {
    const now = performance.now();
    if (isGiven || (isFull && now - this.#since < backlogMillis)) return undefined;
    isGiven = isFull && this.#jobsMillis < this.#jobs * shortJobMillis;
    this.#since = now;
    this.#jobs = 0;
    this.#jobsMillis = 0;
    if (isGiven) return this.#text;
    return undefined;
  }
}
