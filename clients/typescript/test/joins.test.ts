// A workflow's branches are counted by a wrapper of Promise.all. The order of these tests matters,
// because the first workflow of a process installs it.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { App, type Job } from "mortarmq";

const { all, allSettled } = Promise;

async function run(handler: (args: object, job: Job) => Promise<unknown>) {
  const app = new App();
  const task = app.task("main", {}, handler);
  using recorder = app.testing();
  const handle = await task.publish({});
  await recorder.drain();
  return await handle.result();
}

async function query(): Promise<string> {
  await setImmediate();
  return new Error().stack!;
}

async function loadOrders(): Promise<string> {
  return (await Promise.all([query(), query()]))[0];
}

test("a task that is no workflow leaves Promise.all alone", async () => {
  assert.match(String(await run(async (_, job) => job.id + (await loadOrders()))), /loadOrders/);
  await run(() => loadOrders());
  assert.deepEqual([Promise.all, Promise.allSettled], [all, allSettled]);
});

test("a handler that hands on its job is watched before its first call", async () => {
  const isWatched = async (_: Job) => Promise.all !== all;
  assert.equal(await run((_, job) => isWatched(job)), true);
});

test("a workflow's stack traces keep the callers of Promise.all", async () => {
  const stack = await run(async (_, job) => {
    await job.step("first", () => {});
    return await loadOrders();
  });
  assert.match(String(stack), /at async Promise\.all \(index 0\)\n\s+at async loadOrders/);
});
