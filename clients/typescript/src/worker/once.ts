// Records the start of a task with `atMostOnce`, so that no later delivery repeats its run.
import { Reject } from "../common/control.js";
import { NoRoom, type Session } from "../workflows/session.js";
import { startKey, type Status } from "../workflows/store.js";

export const interrupted =
  "its run was interrupted, so its outcome is unknown, and its task runs at most once";

/** The record is the job's id, so the new job of an operator's retry runs again. */
export class RecordedStart {
  readonly #session: Session;
  /** The broker ignores a lower one, such as that of a request that arrives late. */
  #version: number;

  /** Throws if an earlier run of this job has left its record. */
  constructor(session: Session, earlier: Status | undefined) {
    if (earlier?.value === session.delivery.job) throw new Reject(interrupted);
    this.#session = session;
    this.#version = earlier?.version ?? 0;
  }

  async record(): Promise<void> {
    try {
      await this.#set(this.#session.delivery.job);
    } catch (error) {
      throw this.#session.end ?? new NoRoom(`atMostOnce cannot record its start: ${String(error)}`);
    }
    this.#session.throwIfEnded();
  }

  /** Lets the job run again, and reports whether the broker has stored that. */
  withdraw(): Promise<boolean> {
    return this.#set(null).then(
      () => true,
      () => false,
    );
  }

  #set(value: string | null): Promise<unknown> {
    return this.#session.change({
      action: "status",
      name: startKey,
      value,
      version: ++this.#version,
    });
  }
}
