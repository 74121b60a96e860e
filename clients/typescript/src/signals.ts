import { constants } from "node:os";

interface Closable {
  close(options?: { grace: number }): Promise<void>;
}

const signals = ["SIGTERM", "SIGINT"] as const;
const workers = new Set<Closable>();
let firstSignalAt: number | undefined;

/** Closes a worker on SIGTERM and SIGINT, until the returned function is called. */
export function closeOnSignals(worker: Closable): () => void {
  if (workers.size === 0) {
    firstSignalAt = undefined;
    // In front, because a program's `once` listener is gone after its turn.
    for (const signal of signals) process.prependListener(signal, onSignal);
  }
  workers.add(worker);
  return () => {
    workers.delete(worker);
    if (workers.size === 0) for (const signal of signals) process.off(signal, onSignal);
  };
}

function onSignal(signal: NodeJS.Signals): void {
  if (firstSignalAt !== undefined) {
    // Under npm one Ctrl-C arrives twice: from the terminal, and from npm.
    if (performance.now() - firstSignalAt > 500) for (const worker of workers) worker.close({ grace: 0 }).catch(() => {});
    return;
  }
  firstSignalAt = performance.now();
  const closed = Promise.allSettled([...workers].map((worker) => worker.close()));
  if (process.listenerCount(signal) > 1) return;
  // Without this listener the signal would have ended the process. An open
  // server or pool must not keep it alive now.
  void closed.then(() => setTimeout(() => process.exit(128 + constants.signals[signal]), 1000).unref());
}
