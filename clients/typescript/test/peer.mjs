// The TypeScript side of the test of all languages on three nodes.
//
//   node peer.mjs diary QUEUE FILE CONCURRENCY LEASE_MS
//   node peer.mjs echo QUEUE
//   node peer.mjs publish QUEUE
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Reject, RetryLater } from "mortarmq";

const [mode, name, file, concurrency, lease] = process.argv.slice(2);
const queue = new Client().queue(name);

// A job is "NUMBER NANOSECONDS [OUTCOME]".
async function diary(job) {
  const [number, nanoseconds, outcome] = job.text().split(" ");
  if (outcome === "retry" && job.attempt === 1) throw new RetryLater(100);
  const note = (event) => appendFileSync(file, `${event} ${number} ${process.pid}\n`);
  note("start");
  try {
    await sleep(nanoseconds / 1e6, undefined, { signal: job.signal });
  } catch (error) {
    note("canceled");
    throw error;
  }
  note("end");
  if (outcome === "reject") throw new Reject(job.text());
  return outcome === "result" ? job.text() : undefined;
}

if (mode === "diary") {
  queue.work(diary, { concurrency: Number(concurrency), lease: Number(lease) });
} else if (mode === "echo") {
  queue.work((job) =>
    job.headers["content-type"] === "application/json" ? job.json() : job.bytes(),
  );
} else if (mode === "publish") {
  const numbers = {
    max: 18446744073709551615n,
    min: -9223372036854775808n,
    odd: 9007199254740993n,
  };
  for (const value of [Uint8Array.from({ length: 256 }, (_, i) => i), "grüße 🧱", numbers]) {
    console.log(
      (await queue.publish(value, { key: "k", priority: "high", headers: { tenant: "a" } })).id,
    );
  }
} else {
  throw new Error("the mode must be diary, echo or publish");
}
