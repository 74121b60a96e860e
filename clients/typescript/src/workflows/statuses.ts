import { isDeepStrictEqual } from "node:util";
import { parseJSON, toJSON } from "../common/payload.js";
import type { Failures } from "./failures.js";
import type { Replay } from "./replay.js";
import { Interrupted, type Session } from "./session.js";
import type { Saved, Status, Step } from "./store.js";

/** Stores a value, if that is still necessary. */
export type LateStore = () => Promise<void> | undefined;

/** One call of `setStatus`, for a key that has a stored value. */
export interface Update {
  key: string;
  json: string;
  /** The number of the call, as in the stored value's version. */
  count: number;
  stored: Status;
  /** A saved call that has returned is newer than the stored value. */
  isNewer: boolean;
  store(isDue?: () => boolean): Promise<void>;
}

/** Stores the values of a job's status, except those that a replay repeats before its place. */
export class Statuses {
  protected readonly session: Session;
  protected readonly replay: Replay;
  /** By key: the calls outside steps so far, and the latest write. */
  protected readonly keys = new Map<string, { calls: number; written?: Promise<void> }>();
  /** By key: the last value that has waited for the replay. */
  protected readonly waiting = new Map<string, LateStore>();
  /** The keys whose stored value the replay has set. */
  protected readonly repeated = new Set<string>();
  /** The keys whose stored value this run has replaced. */
  protected readonly replaced = new Set<string>();
  readonly #failures: Failures;

  constructor(session: Session, failures: Failures, replay: Replay) {
    this.session = session;
    this.#failures = failures;
    this.replay = replay;
    replay.onOpen.push(() => this.storeAll(this.waiting));
  }

  set(key: string, json: string, isInStep: boolean, stored: Status | undefined): Promise<void> {
    const { session, replay } = this;
    const { turns } = session;
    const state = this.keys.get(key) ?? { calls: 0 };
    this.keys.set(key, state);
    // Older libraries order the values by this count. A call inside a step gets an odd number.
    const count = isInStep ? 2 * state.calls + 1 : 2 * ++state.calls;
    const version = Math.max(count, stored?.version ?? 0);
    const write = async (isDue?: () => boolean) => {
      await state.written?.catch(() => {});
      if (isDue) {
        await Promise.resolve(); // as many microtasks as in 0.6.0, which decide the branches' order
        if (!isDue()) return;
      }
      this.replaced.add(key);
      if (!isInStep) await this.#failures.save();
      await session.change({ action: "status", name: key, version, value: parseJSON(json) });
    };
    const store = (isDue?: () => boolean) =>
      session.work(() => turns.next((state.written = write(isDue))));

    // A step that runs may finish, even if the run has ended beside it.
    if (isInStep) return (state.written = session.track(write()));
    const isNewer = (stored?.time ?? "") <= replay.time;
    const update = stored && { key, json, count, stored, isNewer, store };
    if (!replay.isGated) return update ? this.replace(update) : store();
    session.throwIfEnded();
    const repeat = replay.isReplaying ? update : undefined;
    if (stored && isStored(stored, json)) this.repeated.add(key);
    this.waiting.set(key, () => {
      if (repeat) this.#warnOfOtherSubject(repeat);
      return !repeat || this.isMissing(repeat) ? store() : undefined;
    });
    return session.track(turns.at(0));
  }

  /** Only a replay without an order has these two: see LegacyStatuses. */
  catchUp?(saved: Saved, step: Step | undefined): Promise<void> | undefined;
  storeSkipped?(): void;

  protected replace({ store }: Update): Promise<void> {
    return store();
  }

  /** Reports whether the last value that a replay has set must be stored after all. */
  protected isMissing({ key, json, count, stored, isNewer }: Update): boolean {
    const { hasMissedPlace } = this.replay;
    const { turns, isChecked } = this.session;
    // Another branch may have moved the place before the last run got to this call.
    if (count > stored.version) return hasMissedPlace || turns.hasBranches || isNewer;
    if (count < stored.version || isStored(stored, json)) return false;
    // If a deploy has dropped the place, this call may be the first one of the new path.
    if (hasMissedPlace) return true;
    // A slow branch that has set an earlier value again after its replay has kept the number.
    // Without the check, branches need not repeat their values in order.
    return isChecked && (turns.hasBranches || this.repeated.has(key));
  }

  #warnOfOtherSubject({ key, json, count, stored }: Update): void {
    const differs = count === stored.version && !this.repeated.has(key) && !hasValue(stored, json);
    const wait = this.replay.place.find(({ step }) => step.kind === "signal" && !step.question);
    if (!differs || !wait || !this.session.isChecked || this.replay.hasMissedPlace) return;
    this.session.strictness.warn({
      place: `status "${key}"`,
      problem: `its value differs in a replay, so the signal for "${wait.name}" may answer another one`,
      cure: "compute the value in a step, and ask for an approval with job.ask",
    });
  }

  protected storeAll(stores: Map<string, LateStore>): void {
    const { session } = this;
    if (stores.size === 0 || session.end || session.isOver || session.host?.reason) return;
    for (const [key, store] of stores) {
      store()?.catch((error) => session.stop(new Interrupted(key, error)));
    }
    stores.clear();
  }
}

const isStored = ({ value }: Status, json: string): boolean =>
  value !== undefined && toJSON(value) === json;

/** Of a long value, it can compare only the start. */
export function hasValue({ value, preview }: Status, json: string): boolean {
  if (preview) return json.startsWith(preview.replace(/…$/, ""));
  return isDeepStrictEqual(value, parseJSON(json));
}
