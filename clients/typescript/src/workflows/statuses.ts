import { parseJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Replay } from "./replay.js";
import { Interrupted, type Session } from "./session.js";
import type { Status } from "./store.js";

/** Stores the values of a job's status, except those that a replay repeats. */
export class Statuses {
  readonly #session: Session;
  readonly #failures: Failures;
  readonly #replay: Replay;
  /** By key: the calls outside steps so far, and the latest write. */
  readonly #keys = new Map<string, { calls: number; written?: Promise<void> }>();
  /** By key: stores the last value that has waited for the replay, if that is still necessary. */
  readonly #waiting = new Map<string, () => Promise<void> | undefined>();
  /** The keys whose stored value the replay has set. */
  readonly #repeated = new Set<string>();

  constructor(session: Session, failures: Failures, replay: Replay) {
    this.#session = session;
    this.#failures = failures;
    this.#replay = replay;
    replay.onOpen = () => {
      for (const [key, store] of this.#waiting) {
        store()?.catch((error) => session.stop(new Interrupted(key, error)));
      }
    };
  }

  set(key: string, json: string, isInStep: boolean, stored: Status | undefined): Promise<void> {
    const session = this.#session;
    const { turns } = session;
    const state = this.#keys.get(key) ?? { calls: 0 };
    this.#keys.set(key, state);
    // Older libraries order the values by this count. A call inside a step gets an odd number.
    const count = isInStep ? 2 * state.calls + 1 : 2 * ++state.calls;
    const version = Math.max(count, stored?.version ?? 0);
    const write = async () => {
      await state.written?.catch(() => {});
      if (!isInStep) await this.#failures.save();
      await session.change({ action: "status", name: key, version, value: parseJSON(json) });
    };
    // A step that runs may finish, even if the run has ended beside it.
    if (isInStep) return (state.written = session.track(write()));
    const store = () => session.work(() => turns.next((state.written = write())));
    if (!this.#replay.isGated) return store();

    session.throwIfEnded();
    const isRepeat = this.#replay.isReplaying && stored !== undefined;
    const isNewer = (stored?.time ?? "") <= this.#replay.time;
    const isStored = JSON.stringify(stored?.value) === json;
    if (isStored) this.#repeated.add(key);
    const isMissing = () => {
      // If a deploy has dropped the place, this call may be the first one of the new path.
      if (this.#replay.hasMissedPlace) return count >= stored!.version;
      // Another branch may have moved the place before the last run got to this call.
      if (count > stored!.version) return turns.hasBranches || isNewer;
      // A slow branch that has set an earlier value again after its replay has kept the number.
      // Without the check, branches need not repeat their values in order.
      const mayBeEarlier = session.isChecked && (turns.hasBranches || this.#repeated.has(key));
      return count === stored!.version && !isStored && mayBeEarlier;
    };
    this.#waiting.set(key, () => (!isRepeat || isMissing() ? store() : undefined));
    return session.track(turns.at(0));
  }
}
