// The program of a worker's thread.
import { parentPort, workerData } from "node:worker_threads";
import { Leases, type LeaseOptions } from "./leases.js";

await new Leases(parentPort!, workerData as LeaseOptions).run();
