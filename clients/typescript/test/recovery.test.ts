// A worker does no harm after a freeze, at a stop, after a crash, or after a job's chdir.
import assert from "node:assert/strict";
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import type { Queue } from "mortarmq";
import { commandWith } from "./command.js";
import { lookUp, newQueue, script, slow, until, work } from "./helpers.js";

const app = `
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { App } from "${import.meta.resolve("mortarmq")}";

export const app = new App({ defaults: { queue: process.env.QUEUE } });
async function waitFor(file, signal) {
  while (!existsSync(file)) await sleep(20, 0, { signal });
}
app.onSettled(async ({ task, state }) => {
  await sleep(100); // time for the next job to crash this process
  console.log("settled", task, state);
});
app.task("crashes", {}, () => process.exit(3));
app.task("where", {}, async ({ to, until = "/" }) => {
  const before = process.cwd();
  process.chdir(to ?? before);
  await waitFor(until);
  return before;
});
app.task("long", {}, (_, job) => sleep(1200).then(() => job.step("a", () => job.attempt)));
for (const [name, timeout] of [["timed", "1h"], ["endless"]]) {
  app.task(name, { atMostOnce: true, timeout }, (_, job) => {
    console.log(name, "runs");
    return waitFor("go", job.signal);
  });
}
for (const [name, ofTask, timeout] of [["task", "1h"], ["step", undefined, "1h"], ["neither"]]) {
  app.task(name, { timeout: ofTask }, async (_, job) => {
    const send = () => (console.log(name, "runs"), waitFor("go", job.signal));
    for (const step of "ab") await job.options({ atMostOnce: true, timeout }).step(step, send);
  });
}
app.task("stuck", {}, () => (console.log("stuck runs"), waitFor("never")));
`;

const start = (t: TestContext, queue: Queue, ...flags: string[]) =>
  commandWith({ files: { "app.mjs": app } }, t, queue, ["app.mjs", "--processes", "1", ...flags]);
const publish = (queue: Queue, task: string, args = {}) =>
  queue.publish(args, { task, attempts: 1 });
const resultOf = async (job: ReturnType<typeof publish>) => (await (await job).result())!.json();

describe("recovery", { concurrency: 3, timeout: 600_000 }, () => {
  for (const suspends of [false, true]) {
    test(`a thawed worker begins no step, if its clock has stood still: ${suspends}`, async (t) => {
      const queue = newQueue();
      const job = await queue.publish("1", { backoff: 0 });
      const frozen = script(
        t,
        queue,
        `queue.work(async (job) => {
          await job.step("pack", () => 1);
          console.log("runs");
          const began = process.hrtime.bigint();
          process.kill(process.pid, "SIGSTOP");
          if (${suspends}) process.hrtime.bigint = () => began;
          await job.step("ship", () => console.log("ships")).finally(() => console.log("ends"));
        }, { lease: "500ms" });`,
      );
      await until(() => frozen.output.includes("runs"));
      work(t, queue, (again) =>
        again.step("pack", () => 1).then(() => again.step("ship", () => 1)),
      );
      assert.equal((await job.wait()).state, "done");
      frozen.child.kill("SIGCONT");
      await until(() => frozen.output.includes("ends"));
      assert.doesNotMatch(frozen.output, /ships/);
    });
  }

  test("a child continues after it has confirmed the lease of a long job", async (t) => {
    const queue = newQueue();
    start(t, queue, "--lease", "1s");
    assert.equal(await resultOf(publish(queue, "long")), 1);
  });

  for (const [state, flags, options] of [
    ["done", [], slow],
    ["dead", ["--grace", "0s"], {}],
  ] as const) {
    test(
      `after a stop with [${flags}], atMostOnce with a timeout is ${state}`,
      options,
      async (t) => {
        const queue = newQueue();
        const [timed, endless] = [await publish(queue, "timed"), await publish(queue, "endless")];
        await publish(queue, "stuck");
        const run = start(t, queue, "--concurrency", "3", ...flags);
        await until(() => run.output.split(" runs").length === 4);
        run.child.kill("SIGTERM");
        assert.equal((await endless.wait()).state, "dead");
        // The job that does not stop must not get their common process killed.
        setTimeout(() => state === "done" && writeFileSync(`${run.cwd}/go`, ""), 2000);
        assert.equal((await timed.wait()).state, state);
        assert.equal(await run.exit, 0);
      },
    );
  }

  for (const isSupervised of [false, true]) {
    test(`a stop waits for an atMostOnce step, supervised: ${isSupervised}`, slow, async (t) => {
      const queue = newQueue();
      const timed = [await publish(queue, "task"), await publish(queue, "step")];
      const endless = await publish(queue, "neither");
      const go = join(mkdtempSync(join(tmpdir(), "stop-")), "go");
      t.after(() => rmSync(dirname(go), { recursive: true }));
      const source = app
        .replaceAll('"go"', JSON.stringify(go))
        .replace("process.env.QUEUE", JSON.stringify(queue.name));
      const flags = ["app.mjs", "--processes", "1", "--concurrency", "3"];
      const url = `data:text/javascript,${encodeURIComponent(source)}`;
      const run = isSupervised
        ? commandWith({ files: { "app.mjs": source } }, t, queue, flags)
        : script(t, queue, `(await import(${JSON.stringify(url)})).app.work({ [queue.name]: 3 });`);
      await until(() => run.output.split(" runs").length === 4);
      run.child.kill("SIGTERM");
      await until(async () => (await endless.info()).state !== "running");
      writeFileSync(go, "");
      for (const job of timed) {
        await until(async () => (await job.info()).state !== "running");
        const steps = await lookUp(queue, job.id, "/steps");
        assert.equal(steps.items!.map(({ name, state }) => `${name} ${state}`).join(), "a done");
        assert.doesNotMatch(JSON.stringify(steps), /"name":"b"/);
      }
    });
  }

  test("crashes lose no callback", async (t) => {
    const queue = newQueue();
    for (const task of ["where", "crashes", "crashes", "crashes"]) await publish(queue, task);
    const run = start(t, queue, "--until-end");
    assert.equal(await run.exit, 0);
    assert.deepEqual(run.output.match(/(?<=^settled ).*/gm)!.toSorted(), [
      ...Array(3).fill("crashes dead"),
      "where done",
    ]);
  });

  for (const hasNeighbour of [false, true]) {
    test(`a chdir ends with its job, beside another: ${hasNeighbour}`, async (t) => {
      const queue = newQueue();
      if (hasNeighbour) await publish(queue, "where", { until: "never" });
      const { cwd } = start(t, queue, "--concurrency", "2");
      for (const to of ["/", "/"]) {
        assert.equal(await resultOf(publish(queue, "where", { to })), realpathSync(cwd));
      }
    });
  }
});
