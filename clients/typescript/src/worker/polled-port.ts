import { availableParallelism } from "node:os";
import { performance } from "node:perf_hooks";
import { setImmediate } from "node:timers";
import { receiveMessageOnPort, type MessagePort } from "node:worker_threads";
import type { Command, Notice, Port } from "./leases.js";

const pollMillis = 0.2;
// After so many futile polls in a row the jobs count as slow, and a poll is only a rare probe.
const missesMax = 8;
const probeEvery = 64;
// With one core a poll would hold up the handlers. In other runtimes it might overtake a message.
const mayPoll = availableParallelism() > 1 && !process.versions.bun && !process.versions.deno;

/**
 * The thread's end of its link to a Worker. After handing out jobs it polls for a moment, because
 * waking the thread takes longer than a very short job does.
 */
export class PolledPort implements Port<Notice, Command> {
  readonly #port: MessagePort;
  #listener: ((command: Command) => void) | undefined;
  /** How often jobs were handed out since a poll last found a command. */
  #misses = 0;

  constructor(port: MessagePort) {
    this.#port = port;
  }

  on(event: "message", listener: (command: Command) => void): void {
    this.#listener = listener;
    this.#port.on(event, listener);
  }

  postMessage(notice: Notice): void {
    this.#port.postMessage(notice, []);
    if (notice.kind !== "jobs" || !mayPoll) return;
    this.#misses++;
    const isPromising = this.#misses <= missesMax || this.#misses % probeEvery === 0;
    // The sender finishes its step first.
    if (isPromising) setImmediate(() => this.#poll());
  }

  #poll(): void {
    const end = performance.now() + pollMillis;
    while (performance.now() < end) {
      const received = receiveMessageOnPort(this.#port);
      if (!received) continue;
      this.#misses = 0;
      this.#listener?.(received.message as Command);
      return;
    }
  }
}
