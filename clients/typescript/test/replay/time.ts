import { syncBuiltinESMExports } from "node:module";
import { performance } from "node:perf_hooks";
import { setImmediate } from "node:timers/promises";
import { install } from "@sinonjs/fake-timers";

const realImmediate = setImmediate;

/** Runs the event loop without real waits, until the work has ended. */
export async function inVirtualTime(work: () => Promise<void>): Promise<void> {
  const timers = ["Timeout", "Interval", "Immediate"] as const;
  const toFake = timers.flatMap((timer) => [`set${timer}`, `clear${timer}`] as const);
  const clock = install({ now: Date.now(), toFake: [...toFake, "Date"] });
  Object.defineProperty(performance, "now", { value: () => clock.now, configurable: true });
  syncBuiltinESMExports();
  // Stacks take much of the time, because each fake timer has one.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  let isOver = false;
  const working = work().finally(() => (isOver = true));
  working.catch(() => {});
  while (!isOver) {
    await realImmediate();
    clock.next();
  }
  Error.stackTraceLimit = stackTraceLimit;
  clock.uninstall();
  Reflect.deleteProperty(performance, "now");
  syncBuiltinESMExports();
  return working;
}
