/** What a probe needs to know of a worker. */
export interface Health {
  /** It has not ended or failed. An outage of the broker leaves it true: a restart cannot help. */
  live: boolean;
  /** It has started, is not stopping, and the broker answers. A busy or paused worker is ready. */
  ready: boolean;
  /** Why it is not ready, such as `starting`. It is empty if the worker is ready. */
  reason: string;
}

/** How long something may keep a worker from taking jobs before the log names it. */
export const stallMillis = 10_000;

export type Unready =
  "starting" | "stopping" | "stopped" | "no process is ready" | "the broker does not answer";

export function healthOf(reason: Unready | ""): Health {
  return { live: reason !== "stopped", ready: reason === "", reason };
}
