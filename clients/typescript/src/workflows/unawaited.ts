// Keeps the end of a workflow's run from ending the process.
//
// In `const a = f(), b = f(); await a; await b`, a suspension rejects both promises, and nobody
// awaits `b` any more. That promise is the application's own, so we cannot give it a handler. A
// listener for unhandledRejection would not do either: it changes what Node does with all other
// rejections, and the application's own listeners would still exit. So the event is filtered where
// it is emitted.
import { runInThisContext } from "node:vm";
import { chainOf } from "../common/log.js";
import { isContainer } from "../common/path.js";

type Emit = (event: string | symbol, ...args: unknown[]) => boolean;

/** The errors that need no handler, and the promises that they have rejected. */
const harmless = new WeakSet<object>();
/** By error: the promises that it has rejected, and that had no handler then. */
const rejected = new WeakMap<object, object[]>();
const handledLate = new WeakSet<object>();
/** An event that only the filter answers. */
const ping = Symbol("mortarmq");
let realProcess: { emit: Emit } | undefined;

/** Lets promises reject with this error, or one that it has caused, though nobody awaits them. */
export function allowUnhandled(error: unknown): void {
  if (!isContainer(error)) return;
  harmless.add(error);
  if (process.versions.bun) {
    // Bun calls the listeners without `emit`.
    process.off("unhandledRejection", onUnhandled).on("unhandledRejection", onUnhandled);
    return;
  }
  // Jest's sandbox has only a copy of `process`.
  realProcess ??= runInThisContext("process") as { emit: Emit };
  // Others wrap `emit` too, and signal-exit later puts the original back. So ask if ours is there.
  if (realProcess.emit(ping)) return;
  const { emit } = realProcess;
  realProcess.emit = function (event, ...args) {
    return isSwallowed(event, args) || emit.call(this, event, ...args);
  };
}

/** Reports whether an error of `allowUnhandled` has ended a branch that nobody awaits. */
export function isUnhandled(error: Error): boolean {
  return rejected.get(error)?.every((promise) => !handledLate.has(promise)) ?? false;
}

function isSwallowed(event: string | symbol, [first, second]: unknown[]): boolean {
  switch (event) {
    case "unhandledRejection":
      if (!isHarmless(first)) return false;
      if (!isContainer(second)) return true;
      harmless.add(second);
      if (isContainer(first)) rejected.set(first, [...(rejected.get(first) ?? []), second]);
      return true;
    case "rejectionHandled":
      if (isContainer(first)) handledLate.add(first);
      return harmless.has(first as object);
    // These come first under --unhandled-rejections=strict.
    case "uncaughtExceptionMonitor":
    case "uncaughtException":
      return second === "unhandledRejection" && isHarmless(first);
    default:
      return event === ping;
  }
}

/** Any listener switches off the runtime's own reaction, so this one stands in for it. */
function onUnhandled(error: unknown): void {
  if (!isHarmless(error) && process.listenerCount("unhandledRejection") === 1) throw error;
}

function isHarmless(error: unknown): boolean {
  return chainOf(error).some((link) => harmless.has(link as object));
}
