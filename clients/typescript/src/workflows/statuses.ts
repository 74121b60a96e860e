import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { parseJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Replay } from "./replay.js";
import { Interrupted, type Session } from "./session.js";
import { isFinal, type Saved, type Status, type Step } from "./store.js";

/** Sorts after every time. */
const thisRun = "~";
const pollMillis = 5;

/** Stores a value, if that is still necessary. */
type LateStore = () => Promise<void> | undefined;

/**
 * Stores the values of a job's status, except those that a replay repeats.
 *
 * The place tells which those are, unless branches replay in the order of the code. Then the calls
 * of a key are counted, and what is newer than a stored value waits until its calls are repeated.
 */
export class Statuses {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #replay: Replay;
  /** By key: the calls outside steps so far, and the latest write. */
  readonly #keys = new Map<string, { calls: number; written?: Promise<void> }>();
  /** By key: the last value that has waited for the replay. */
  readonly #waiting = new Map<string, LateStore>();
  /** By key: the last value that is a repeat by its count, but has come after the place. */
  readonly #skipped = new Map<string, LateStore>();
  /** The keys whose stored value the replay has set. */
  readonly #repeated = new Set<string>();
  /** The keys whose stored value this run has replaced. */
  readonly #replaced = new Set<string>();
  /** When each step or wait has ended that is held back. */
  readonly #held: string[] = [];
  /** The latest end among those that have gone on. */
  #latestEnd = "";

  constructor(session: Session, failures: Failures, replay: Replay) {
    this.#session = session;
    this.#failures = failures;
    this.#replay = replay;
    replay.onOpen = () => this.#storeAll(this.#waiting);
  }

  set(key: string, json: string, isInStep: boolean, stored: Status | undefined): Promise<void> {
    const session = this.#session;
    const replay = this.#replay;
    const { turns } = session;
    const state = this.#keys.get(key) ?? { calls: 0 };
    this.#keys.set(key, state);
    // Older libraries order the values by this count. A call inside a step gets an odd number.
    const count = isInStep ? 2 * state.calls + 1 : 2 * ++state.calls;
    const version = Math.max(count, stored?.version ?? 0);
    const isStored = JSON.stringify(stored?.value) === json;
    const isNewer = (stored?.time ?? "") <= replay.time;
    const write = async (isDue?: () => boolean) => {
      await state.written?.catch(() => {});
      if (isDue) {
        await Promise.resolve(); // as many microtasks as in 0.6.0, which decide the branches' order
        if (!isDue()) return;
      }
      this.#replaced.add(key);
      if (!isInStep) await this.#failures.save();
      await session.change({ action: "status", name: key, version, value: parseJSON(json) });
    };
    const store = (isDue?: () => boolean) =>
      session.work(() => turns.next((state.written = write(isDue))));
    const isMissing = () => {
      if (!session.isChecked && this.#isNews(key, json, count, stored!)) return true;
      // If a deploy has dropped the place, this call may be the first one of the new path.
      if (replay.hasMissedPlace && count === stored!.version) return !isStored;
      // Another branch may have moved the place before the last run got to this call.
      if (count > stored!.version) return replay.hasMissedPlace || turns.hasBranches || isNewer;
      // A slow branch that has set an earlier value again after its replay has kept the number.
      // Without the check, branches need not repeat their values in order.
      const mayBeEarlier = session.isChecked && (turns.hasBranches || this.#repeated.has(key));
      return count === stored!.version && !isStored && mayBeEarlier;
    };

    // A step that runs may finish, even if the run has ended beside it.
    if (isInStep) return (state.written = session.track(write()));
    if (replay.isGated) {
      session.throwIfEnded();
      const isRepeat = replay.isReplaying && stored !== undefined;
      if (isStored) this.#repeated.add(key);
      this.#waiting.set(key, () => (!isRepeat || isMissing() ? store() : undefined));
      return session.track(turns.at(0));
    }
    if (replay.isOrdered || !stored) return store();

    return store(() => {
      this.#waiting.delete(key);
      this.#skipped.delete(key);
      const looksStored = hasValue(stored, json);
      if (looksStored) this.#repeated.add(key);
      if (this.#replaced.has(key)) return true;
      if (!turns.hasBranches) {
        if (!replay.isRepeating) return true;
        this.#waiting.set(key, () => (isMissing() ? store() : undefined));
        return false;
      }
      if (count > stored.version) return true;
      // A retry that never sets the stored value has taken another path, and replaces it.
      if (count === stored.version && !this.#repeated.has(key)) return true;
      // After a retry or a deploy with fewer calls, the count stays too low for a new value.
      // Beside another branch, the latest end may be that branch's, and prove nothing.
      const isLater = turns.isAlone && (stored.time ?? thisRun) < this.#latestEnd;
      const mayBeNew = count + 1 < stored.version || isLater;
      if (mayBeNew && !looksStored && !replay.isRepeating) {
        this.#skipped.set(key, store);
        void session.afterWork().then(() => this.storeSkipped());
      }
      return false;
    });
  }

  /** Reports whether a retry has another value for the call that set a key last, or a later call. */
  #isNews(key: string, json: string, count: number, stored: Status): boolean {
    // A step's value has an odd number, and a restart or a retry from a step resets it.
    const isCounted = stored.version > 0 && stored.version % 2 === 0;
    if (!isCounted || hasValue(stored, json)) return false;
    return count > stored.version || (count === stored.version && !this.#repeated.has(key));
  }

  /** Call it when the branches have nothing left to repeat. */
  storeSkipped(): void {
    this.#storeAll(this.#skipped);
  }

  /**
   * Lets the other branches repeat the calls that came before the end of a step or wait. It returns
   * no promise if there is nothing to repeat.
   */
  catchUp(saved: Saved, step: Step | undefined): Promise<void> | undefined {
    const isNeeded = saved.statuses.size > 0 && !this.#replay.isOrdered;
    return isNeeded ? this.#catchUp(saved, step) : undefined;
  }

  async #catchUp(saved: Saved, step: Step | undefined): Promise<void> {
    const ended = step && isFinal(step) ? (step.ended ?? step.time ?? "") : thisRun;
    // The branch has got further in an earlier run, so it has only repeated its values.
    if (ended !== thisRun) this.#skipped.clear();
    if (this.#isEarly(saved, ended)) await this.#session.track(this.#hold(saved, ended));
    if (ended > this.#latestEnd) this.#latestEnd = ended;
    if (ended === thisRun) this.storeSkipped();
  }

  #isEarly({ statuses }: Saved, ended: string): boolean {
    // The replay is over, even if a deploy has removed some calls.
    if (this.#latestEnd === thisRun) return false;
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

  #storeAll(stores: Map<string, LateStore>): void {
    const session = this.#session;
    if (stores.size === 0 || session.end || session.isOver || session.host?.reason) return;
    for (const [key, store] of stores) {
      store()?.catch((error) => session.stop(new Interrupted(key, error)));
    }
    stores.clear();
  }
}

function hasValue({ value, preview }: Status, json: string): boolean {
  if (preview) return json.startsWith(preview.replace(/…$/, ""));
  return isDeepStrictEqual(value, parseJSON(json));
}
