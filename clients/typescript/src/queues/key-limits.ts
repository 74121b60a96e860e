import { decodeKey } from "../common/payload.js";

/**
 * For one that is left out, the queue's limit per key applies. `"unlimited"` lifts a rate or a
 * concurrency. So does 0, with a warning: to stop a key, use `pauseKey`.
 */
export interface KeyLimits {
  /** The cost that may start in a period, such as `"100000/m"`. */
  max_rate?: string | 0;
  /** The cost that may start at once, after a quiet time. */
  max_burst?: number;
  /** The jobs that may run at once. */
  max_running?: number;
}

/** The limits in force for a key, or for a whole queue. */
export interface LimitInfo {
  key: string | Buffer;
  /** The key has limits of its own. */
  own: boolean;
  /** Such as `"10/s"`, or `"0"` for no limit. */
  maxRate: string;
  maxBurst: number;
  maxRunning: number;
  /** The cost that may start now, or a debt if it is negative. Without a rate there is none. */
  balance?: number;
  /** This key is paused, or without a key the queue. A broker before 0.8.0 does not say. */
  paused?: boolean;
}

export interface WireLimit extends Pick<LimitInfo, "own" | "balance" | "paused"> {
  key: string;
  key_encoding?: "base64";
  max_rate: string;
  max_burst: number;
  max_running: number;
  warning?: string;
}

export function decodeLimit(limit: WireLimit): LimitInfo {
  const { own, balance, paused } = limit;
  const { max_rate: maxRate, max_burst: maxBurst, max_running: maxRunning } = limit;
  return { key: decodeKey(limit), own, maxRate, maxBurst, maxRunning, balance, paused };
}
