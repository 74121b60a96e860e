import { constants } from "node:os";
import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers";
import { shared } from "../common/shared.js";

interface Closable {
  close(options?: { grace: number }): Promise<void>;
}

interface Shutdown {
  since: number;
  closed: Promise<unknown>;
  /** The program had a listener that does not go away by itself, as one of `once` does. */
  hadListener: boolean;
}

const signals = ["SIGTERM", "SIGINT"] as const;
const workers = new Set<Closable>();
let shutdown: Shutdown | undefined;

/**
 * Closes a worker on SIGTERM and SIGINT, until the returned function is called.
 * Two versions of the package share it, or each would leave the exit to the other.
 */
export const closeOnSignals = shared("signals", (worker: Closable): (() => void) => {
  if (workers.size === 0) {
    shutdown = undefined;
    // In front, because a program's `once` listener is gone after its turn.
    for (const signal of signals) process.prependListener(signal, onSignal);
  }
  workers.add(worker);
  return () => {
    workers.delete(worker);
    if (workers.size === 0) for (const signal of signals) process.off(signal, onSignal);
  };
});

function onSignal(signal: NodeJS.Signals): void {
  const listeners = process.listenerCount(signal) - 1 - signalExitListeners();
  if (!shutdown) {
    const onceListeners = process
      .rawListeners(signal)
      .filter((listener) => "listener" in listener).length;
    const closed = Promise.allSettled([...workers].map((worker) => worker.close()));
    shutdown = { since: performance.now(), closed, hadListener: listeners > onceListeners };
    if (listeners <= 0) exitAfter(closed, signal);
  } else if (shutdown.hadListener && listeners <= 0) {
    // NestJS and others clean up, remove their listener, and repeat the signal to end the process.
    shutdown.hadListener = false;
    exitAfter(shutdown.closed, signal);
  } else if (performance.now() - shutdown.since > 500) {
    // Not sooner, because under npm one Ctrl-C arrives twice: from the terminal, and from npm.
    for (const worker of workers) worker.close({ grace: 0 }).catch(() => {});
  }
}

/**
 * Without our listener the signal would have ended the process. An open server or pool must not
 * keep it alive now.
 */
function exitAfter(closed: Promise<unknown>, signal: NodeJS.Signals): void {
  void closed.then(() =>
    setTimeout(() => process.exit(128 + constants.signals[signal]), 1000).unref(),
  );
}

/**
 * The package signal-exit, which many others load, leaves the exit to any other listener. Its
 * versions 3 and 4 count their own here.
 */
function signalExitListeners(): number {
  const emitters: ({ count?: number } | undefined)[] = [
    Reflect.get(process, "__signal_exit_emitter__"),
    Reflect.get(globalThis, Symbol.for("signal-exit emitter")),
  ];
  return emitters.reduce((sum, emitter) => sum + (emitter?.count ?? 0), 0);
}
