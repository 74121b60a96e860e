// A driver for fleet.go, with one queue: node fleet.mjs tasks|bullmq publish|work
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { noteStart } from "./driver.mjs";

const [library, mode] = process.argv.slice(2);

async function publishOrders(publish) {
  for await (const line of createInterface({ input: process.stdin })) {
    const [, number, millis] = line.split(" ").map(Number);
    await publish({ number, millis });
  }
}

async function runTimed({ data }) {
  noteStart(data.number);
  await sleep(data.millis);
}

if (library === "tasks") {
  const { timed } = await import("./tasks.mjs");
  await publishOrders((args) => timed.publish(args));
} else {
  const { Queue, Worker, connection } = await import("./bullmq.mjs");
  if (mode === "publish") {
    const queue = new Queue("jobs", { connection });
    await publishOrders((args) => queue.add("timed", args));
  } else {
    await new Worker("jobs", runTimed, { connection, autorun: false }).run();
  }
}
