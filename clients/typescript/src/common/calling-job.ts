// Finds the job whose handler is the caller, for rare calls that can afford a stack trace.
import { shared } from "./shared.js";

export interface CallingJob {
  readonly id: string;
  readonly queue: string;
}

const framesMax = 200;

/** The job that each slot is running. A slot is a function with its index in its name. */
export const slotJobs = shared("slotJobs", [] as (CallingJob | undefined)[]);

export const slotName = (queue: string, slot: number): string => `handler of ${queue} #${slot}`;

/** Returns the job whose slot is in the caller's async stack trace. */
export function jobOnStack(): CallingJob | undefined {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = framesMax;
  const { stack } = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  const slot = /handler of \S+ #(\d+) /.exec(String(stack))?.[1];
  return slot === undefined ? undefined : slotJobs[Number(slot)];
}
