// This package beside the broker and the workers of a release. MORTARMQ_RELEASED is a checkout of
// it, with mortarmqd in bin and its package built. MORTARMQ_RELEASED_FORMAT is what it writes.
import assert from "node:assert/strict";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { describe, test, type TestContext } from "node:test";
import { App, type Ended, type Job, type JobHandle, type Queue } from "mortarmq";
import { startBroker } from "mortarmq/testing";
import { commandWith, pathOf } from "./command.js";
import { broker, newQueue, until } from "./helpers.js";

const released = process.env.MORTARMQ_RELEASED;
const format = process.env.MORTARMQ_RELEASED_FORMAT ?? "";
const oldPackage = `${released}/clients/typescript`;
const oldBroker = `${released}/bin/mortarmqd`;
const newApp = pathOf("./released-app.js");
const oldApp = `${oldPackage}/released-app.js`;
if (released) copyFileSync(newApp, oldApp);

/** Returns the function that stops it. */
async function startWorker(t: TestContext, age: string, queue: Queue, url: string) {
  const program = age === "old" ? `${oldPackage}/dist/worker.js` : undefined;
  const run = commandWith({ program, url }, t, queue, [age === "old" ? oldApp : newApp]);
  await until(() => run.output.includes("working on"));
  return async () => {
    run.child.kill();
    assert.equal(await run.exit, 0, run.output);
  };
}

async function suspend(queue: Queue, task: string): Promise<JobHandle[]> {
  const publish = () => queue.publish({}, { task, attempts: 1 });
  const jobs = await Promise.all(Array.from({ length: 10 }, publish));
  for (const job of jobs)
    await until(async () => /go|answer/.test(`${(await job.info()).waitsFor?.name}`));
  return jobs;
}

/** Begins the workflows that need format 7. */
async function suspendEach(queue: Queue): Promise<JobHandle[]> {
  const tasks = ["saga", "race", "restart"];
  return (await Promise.all(tasks.map((task) => suspend(queue, task)))).flat();
}

async function finish(jobs: JobHandle[], result: unknown): Promise<void> {
  await Promise.all(jobs.map((job) => job.signal("go", "yes", { id: "once" })));
  for (const job of jobs) assert.deepEqual((await job.result()).json(), result);
}

describe("beside the release", { skip: !released, timeout: 600_000 }, () => {
  for (const ages of [["old"], ["new"], ["old", "new"]]) {
    test(`its workflows finish with ${ages.join(" and ")} workers`, async (t) => {
      const dir = mkdtempSync(`${tmpdir()}/mortarmq-released-`);
      let current = await startBroker({ program: oldBroker, args: ["--data-dir", dir] });
      t.after(() => current.stop().then(() => rmSync(dir, { recursive: true })));
      const before = newQueue(current.client());
      const stop = await startWorker(t, "old", before, current.url);
      const jobs = await suspend(before, "order");
      await stop();
      await current.stop();

      current = await startBroker({ args: ["--data-dir", dir] });
      const queue = current.client().queue(before.name);
      for (const age of ages) await startWorker(t, age, queue, current.url);
      await finish(
        jobs.map(({ id }) => queue.job(id)),
        ["old", [2, 4], "yes", 6],
      );
    });
  }

  const older = {
    "its broker": { program: oldBroker },
    "a pinned broker": { args: ["--format-version", format] },
  };

  if (Number(format) >= 7) {
    for (const [name, options] of Object.entries(older)) {
      for (const [first, second] of [
        ["old", "new"],
        ["new", "old"],
      ] as const) {
        test(`with ${name}, ${second} workers finish the sagas, races and restarts of ${first} ones`, async (t) => {
          const { url, client, stop } = await startBroker(options);
          t.after(stop);
          const queue = newQueue(client());
          const stopFirst = await startWorker(t, first, queue, url);
          const jobs = await suspendEach(queue);
          await stopFirst();
          const stopSecond = await startWorker(t, second, queue, url);
          await finish(jobs, "right");
          await stopSecond();
        });
      }
    }
    return; // the rest is about what format 6 lacks
  }

  test("its worker leaves a saved failure, a race and a restart to a new one", async (t) => {
    const queue = newQueue();
    const stop = await startWorker(t, "new", queue, broker.url);
    const jobs = await suspendEach(queue);
    await stop();
    await startWorker(t, "old", queue, broker.url);
    for (const job of jobs) await job.signal("go");
    // The old worker gets the jobs behind them.
    await finish(await suspend(queue, "order"), ["old", [2, 4], "yes", 6]);
    await startWorker(t, "new", queue, broker.url);
    for (const job of jobs) assert.equal((await job.result()).json(), "right");
  });

  for (const [name, options] of Object.entries(older)) {
    test(`${name} runs a strict workflow, and each new call says what it needs`, async (t) => {
      const { url, client, stop } = await startBroker(options);
      const app = new App({ url, history: "1d", logger: { warn() {} } });
      const onDead = app.task<Ended>("report");
      const large = app.task("large", {}, () => "x".repeat(70_000));
      const needsNewer = /format version 7/;
      const calls: [(job: Job) => Promise<unknown>, RegExp][] = [
        [(job) => job.options().step("ship", () => assert.fail()), needsNewer],
        [(job) => job.first("answer", ["go"]), needsNewer],
        [(job) => job.setStatus("paid", true), needsNewer],
        [(job) => job.restart(), needsNewer],
        [(job) => job.step("large", () => "x".repeat(70_000)), /Reject.*(65536|64 KiB)/],
        [(job) => job.call("child", large, {}), /result is refused/],
      ];
      const task = app.task("call", { attempts: 1 }, ({ n }: { n: number }, job) =>
        calls[n]![0](job).catch(() => {}),
      );
      const worker = app.work(undefined, { signals: false });
      t.after(() => worker.close().finally(stop));

      for (const [n, [, error]] of calls.entries())
        await assert.rejects((await task.publish({ n })).result(), error);
      await assert.rejects(large.publish({}, { onDead }), needsNewer);
      await assert.rejects(large.publish({}, { unique: "a", ifRunning: "join" }), needsNewer);
      const queue = newQueue(client());
      await startWorker(t, "new", queue, url);
      const jobs = await suspend(queue, "order");
      await finish(jobs, ["new", [2, 4], "yes", 6]);
      if (!("program" in options)) return;
      await assert.rejects(jobs[0]!.status("paid"), needsNewer);
      await assert.rejects(jobs[0]!.retry({ fromStep: "charge" }), needsNewer);
      await assert.rejects(queue.search()[Symbol.asyncIterator]().next(), needsNewer);
    });
  }
});
