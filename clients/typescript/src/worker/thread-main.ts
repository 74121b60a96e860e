// The program of the thread that holds the leases of all workers.
import { parentPort } from "node:worker_threads";
import { toWire } from "../common/errors.js";
import { Leases, type Notice, type Start } from "./leases.js";
import { Turn } from "./turn.js";

const turn = new Turn();

parentPort!.on("message", ({ port, options }: Start) => {
  try {
    void new Leases(port, options, turn).run();
  } catch (error) {
    // One worker's missing token file must not end the others.
    port.postMessage({ kind: "stopped", error: toWire(error) } satisfies Notice);
    port.postMessage({ kind: "ended" } satisfies Notice);
  }
});
