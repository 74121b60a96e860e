// Publishes a job, and works it with a handler that blocks for longer than its lease.
import { Client } from "mortarmq";

async function main() {
  const queue = new Client().queue(`blocking-${process.pid}`);
  await queue.configure({ delivery_max_attempts: 1, delivery_lease_ms: "2s" });
  const worker = queue.work(() =>
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3500),
  );
  const job = await queue.publish("a");
  console.log(`the job is ${(await job.wait()).state}`);
  await worker.close();
}

void main();
