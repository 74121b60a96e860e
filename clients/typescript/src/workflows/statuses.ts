import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { parseJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Session } from "./session.js";
import { isFinal, type Saved, type Step, type StoredStatus } from "./store.js";

/** Sorts after every time. */
const thisRun = "~";
const pollMillis = 5;

/**
 * Orders the values of a job's status across its runs.
 *
 * The calls of a key are counted, and the broker keeps the value with the highest count. Branches
 * replay in any order. So what is newer than a stored value waits until its calls are repeated.
 */
export class Statuses {
  readonly #session: Session;
  readonly #failures: Failures;
  /** By key: the calls outside steps so far, and the latest write. */
  readonly #keys = new Map<string, { calls: number; written: Promise<void> }>();
  /** The keys whose stored value this run has set again. */
  readonly #repeated = new Set<string>();
  /** When each step or wait has ended that is held back. */
  readonly #held: string[] = [];
  #isReplaying = true;

  constructor(session: Session, failures: Failures) {
    this.#session = session;
    this.#failures = failures;
  }

  /** Stores a value, unless the call only repeats what an earlier run has done. */
  set(key: string, json: string, isInStep: boolean, read: () => Promise<Saved>): Promise<void> {
    const session = this.#session;
    const earlier = this.#keys.get(key);
    // A replay skips the calls inside steps, so those get the odd number between two others.
    const calls = (earlier?.calls ?? 0) + (isInStep ? 0 : 1);
    const version = 2 * calls + (isInStep ? 1 : 0);
    const write = async () => {
      await earlier?.written.catch(() => {});
      const stored = (await read()).statuses.get(key);
      if (stored && version <= stored.version) {
        if (hasValue(stored, json)) this.#repeated.add(key);
        // A retry that never sets the stored value has taken another path, and replaces it.
        if (version < stored.version || (!isInStep && this.#repeated.has(key))) return;
      }
      if (!isInStep) await this.#failures.save();
      await session.change({ action: "status", name: key, version, value: parseJSON(json) });
    };
    // A step that runs may finish, even if the run has ended beside it.
    const written = isInStep ? session.track(write()) : session.work(write);
    this.#keys.set(key, { calls, written });
    return written;
  }

  /**
   * Lets the other branches repeat the calls that came before the end of a step or wait. It returns
   * no promise if there is nothing to repeat.
   */
  catchUp(saved: Saved, step: Step | undefined): Promise<void> | undefined {
    return saved.statuses.size > 0 ? this.#catchUp(saved, step) : undefined;
  }

  async #catchUp(saved: Saved, step: Step | undefined): Promise<void> {
    const ended = step && isFinal(step) ? (step.ended ?? step.time ?? "") : thisRun;
    if (this.#isEarly(saved, ended)) await this.#session.track(this.#hold(saved, ended));
    // The replay is over, even if a deploy has removed some calls.
    if (ended === thisRun) this.#isReplaying = false;
  }

  #isEarly({ statuses }: Saved, ended: string): boolean {
    if (!this.#isReplaying) return false;
    return [...statuses].some(([key, { version, time = thisRun }]) => {
      const calls = this.#keys.get(key)?.calls ?? 0;
      return time <= ended && 2 * calls + 1 < version;
    });
  }

  async #hold(saved: Saved, ended: string): Promise<void> {
    const held = this.#held;
    const isStuck = () =>
      this.#session.workCount === held.length && held.every((other) => ended <= other);
    held.push(ended);
    await nextTurn();
    while (this.#isEarly(saved, ended) && !isStuck()) await sleep(pollMillis);
    held.splice(held.indexOf(ended), 1);
  }
}

function hasValue({ value, preview }: StoredStatus, json: string): boolean {
  if (preview) return json.startsWith(preview.replace(/…$/, ""));
  return isDeepStrictEqual(value, parseJSON(json));
}
