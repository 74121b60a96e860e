import { AsyncLocalStorage } from "node:async_hooks";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import type { EventEmitter } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { Worker as NodeThread } from "node:worker_threads";
import { beatMillis } from "./messages.js";

const current = new AsyncLocalStorage<Subprocesses>();

/** The processes and threads that one job has started. They can outlive its handler. */
export class Subprocesses {
  #running = 0;
  #hasSpawned = false;

  static {
    subscribe("child_process", (message) => {
      const owner = current.getStore();
      if (!owner) return;
      const { process: child } = message as { process: ChildProcess };
      owner.#hasSpawned = true;
      // One that cannot be started never exits.
      child.once("spawn", () => owner.#count(child));
    });
    subscribe("worker_threads", (message) => {
      const owner = current.getStore();
      if (owner) owner.#count((message as { worker: NodeThread }).worker);
    });
  }

  /** Calls the job's handler, and notes what that starts. */
  track(handler: () => unknown): unknown {
    return current.run(this, handler);
  }

  async ended(): Promise<void> {
    while (this.#running > 0 || (this.#hasSpawned && mayHaveOrphans())) await sleep(beatMillis);
  }

  #count(started: EventEmitter): void {
    this.#running++;
    started.once("exit", () => this.#running--);
  }
}

/**
 * Reports whether a process of our group has lost its parent. The signal of `exec` leaves one,
 * because it kills only the shell. Only Linux can rule that out.
 */
function mayHaveOrphans(): boolean {
  const parents = new Map<number, number>();
  for (const pid of ifPresent(() => readdirSync("/proc")) ?? []) {
    if (!Number(pid)) continue;
    const stat = ifPresent(() => readFileSync(`/proc/${pid}/stat`, "latin1")) ?? "";
    const [state, parent, group] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    if (Number(group) === process.pid && state !== "Z") parents.set(Number(pid), Number(parent));
  }
  if (!parents.has(process.pid)) return true;
  return [...parents].some(([pid, parent]) => pid !== process.pid && !parents.has(parent));
}

/** There may be no /proc, and a process may end while it is read. */
function ifPresent<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
