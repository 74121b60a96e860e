// A driver for clients.go: node node.mjs mortarmq|tasks|bullmq publish|work
import { openSync, writeSync } from "node:fs";
import { createRequire } from "node:module";

const { BENCH_ADDR, BENCH_BUILD, BENCH_MARKS, BENCH_PEERS } = process.env;
const [library, mode] = process.argv.slice(2);
const value = "x".repeat(256);
const concurrency = Number(process.env.BENCH_UNDER_WAY);

const marks = openSync(BENCH_MARKS, "a");
let jobs = 0;
function count() {
  if (++jobs % 16 === 0) writeSync(marks, ".");
}

function publishForEver(publish) {
  const loop = async () => {
    for (;;) count(await publish());
  };
  return Promise.all(Array.from({ length: concurrency }, loop));
}

if (library === "mortarmq") {
  const { Client } = await import(`${BENCH_BUILD}/mortarmq/index.js`);
  const queue = new Client({ url: `http://${BENCH_ADDR}` }).queue("jobs");
  if (mode === "publish") await publishForEver(() => queue.publish(value));
  else queue.work(async (job) => count(job.text()), { concurrency });
} else if (library === "tasks") {
  const { App } = await import(`${BENCH_BUILD}/mortarmq/index.js`);
  const app = new App({ url: `http://${BENCH_ADDR}` });
  const empty = app.task("empty", { queue: "jobs" }, async (args) => count(args.value));
  if (mode === "publish") await publishForEver(() => empty.publish({ value }));
  else app.work({ jobs: concurrency });
} else {
  const { Queue, Worker } = createRequire(`${BENCH_PEERS}/node/`)("bullmq");
  const [host, port] = BENCH_ADDR.split(":");
  const connection = { host, port: Number(port) };
  if (mode === "publish") {
    const queue = new Queue("jobs", { connection });
    await publishForEver(() => queue.add("job", value));
  } else {
    await new Worker("jobs", async (job) => count(job.data), { connection, concurrency, removeOnComplete: { count: 0 }, autorun: false }).run();
  }
}
