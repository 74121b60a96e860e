import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { hasValue, Statuses, type LateStore, type Update } from "../statuses.js";
import { isFinal, type Saved, type Step } from "../store.js";

/** Sorts after every time. */
const thisRun = "~";
const pollMillis = 5;

/**
 * If branches replay in the order of the code, the place does not tell which values are repeats. So
 * the calls of a key are counted, and what is newer than a stored value waits until its calls are
 * repeated.
 */
export class LegacyStatuses extends Statuses {
  /** By key: the last value that is a repeat by its count, but has come after the place. */
  readonly #skipped = new Map<string, LateStore>();
  /** When each step or wait has ended that is held back. */
  readonly #held: string[] = [];
  /** The latest end among those that have gone on. */
  #latestEnd = "";

  protected override replace(update: Update): Promise<void> {
    const { key, json, count, stored, store } = update;
    const { session, replay } = this;
    const { turns } = session;
    if (replay.isOrdered) return store();

    return store(() => {
      this.waiting.delete(key);
      this.#skipped.delete(key);
      const looksStored = hasValue(stored, json);
      if (looksStored) this.repeated.add(key);
      if (this.replaced.has(key)) return true;
      if (!turns.hasBranches) {
        if (!replay.isRepeating) return true;
        this.waiting.set(key, () => (this.isMissing(update) ? store() : undefined));
        return false;
      }
      if (count > stored.version) return true;
      // A retry that never sets the stored value has taken another path, and replaces it.
      if (count === stored.version && !this.repeated.has(key)) return true;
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

  protected override isMissing(update: Update): boolean {
    return (!this.session.isChecked && this.#isNews(update)) || super.isMissing(update);
  }

  /** Reports whether a retry has another value for the call that set a key last, or a later call. */
  #isNews({ key, json, count, stored }: Update): boolean {
    // A step's value has an odd number, and a restart or a retry from a step resets it.
    const isCounted = stored.version > 0 && stored.version % 2 === 0;
    if (!isCounted || hasValue(stored, json)) return false;
    return count > stored.version || (count === stored.version && !this.repeated.has(key));
  }

  /** Call it when the branches have nothing left to repeat. */
  override storeSkipped(): void {
    this.storeAll(this.#skipped);
  }

  /**
   * Lets the other branches repeat the calls that came before the end of a step or wait. It returns
   * no promise if there is nothing to repeat.
   */
  override catchUp(saved: Saved, step: Step | undefined): Promise<void> | undefined {
    const isNeeded = saved.statuses.size > 0 && !this.replay.isOrdered;
    return isNeeded ? this.#catchUp(saved, step) : undefined;
  }

  async #catchUp(saved: Saved, step: Step | undefined): Promise<void> {
    const ended = step && isFinal(step) ? (step.ended ?? step.time ?? "") : thisRun;
    // The branch has got further in an earlier run, so it has only repeated its values.
    if (ended !== thisRun) this.#skipped.clear();
    if (this.#isEarly(saved, ended)) await this.session.track(this.#hold(saved, ended));
    if (ended > this.#latestEnd) this.#latestEnd = ended;
    if (ended === thisRun) this.storeSkipped();
  }

  #isEarly({ statuses }: Saved, ended: string): boolean {
    // The replay is over, even if a deploy has removed some calls.
    if (this.#latestEnd === thisRun) return false;
    return [...statuses].some(([key, { version, time = thisRun }]) => {
      const calls = this.keys.get(key)?.calls ?? 0;
      return time <= ended && 2 * calls + 1 < version;
    });
  }

  async #hold(saved: Saved, ended: string): Promise<void> {
    const held = this.#held;
    const isStuck = () =>
      this.session.workCount === held.length && held.every((other) => ended <= other);
    held.push(ended);
    await nextTurn();
    while (this.#isEarly(saved, ended) && !isStuck()) await sleep(pollMillis);
    held.splice(held.indexOf(ended), 1);
  }
}
