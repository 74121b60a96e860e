// Workflows whose calls were saved without the record of when they began, as workers up to 0.11.0
// did by default. Plain requests stand for such a worker.
import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { App, type Job, type TaskOptions } from "mortarmq";
import { broker, lookUp, newQueue, until } from "./helpers.js";
import { limiter } from "./limiter.js";

type Handler = (job: Job, step: (name: string) => Promise<string>) => Promise<unknown>;

async function earlierJob(t: TestContext) {
  const queue = newQueue();
  const handle = await queue.publish({}, { task: "order", attempts: 2, backoff: 0 });
  let receipt = "";
  const post = async (action: string, body: object) => {
    const answer = await fetch(`${broker.url}/v1/topics/${queue.name}/${action}`, {
      method: "POST",
      headers: { "content-type": "application/json", "mortarmq-workflows": "5" },
      body: JSON.stringify(body),
    });
    assert.ok(answer.ok, await answer.clone().text());
    return answer.json() as Promise<{ items: { receipt: string }[] }>;
  };
  const effects: string[] = [];
  const warnings: string[] = [];
  const logger = { warn: (line: string) => warnings.push(line) };
  let version = 0;
  return {
    queue,
    handle,
    effects,
    warnings,
    async receive() {
      receipt = (await post("receive?wait=30s", {})).items[0]!.receipt;
    },
    async save(...names: string[]) {
      for (const name of names) await post("save", { items: [{ receipt, name, value: name }] });
    },
    waitFor: (signal: string) => post("wait", { receipt, name: signal, kind: "signal", signal }),
    open: (signal: string) =>
      post("step", { receipt, action: "wait", name: signal, kind: "signal", signal, hold: true }),
    suspend: (...steps: string[]) => post("step", { receipt, action: "suspend", steps }),
    proceed: () => post(`jobs/${handle.id}/proceed`, {}),
    /** Runs today's worker until the job has ended, is held, or waits for `signal`. */
    async run(handler: Handler, options: TaskOptions = {}, signal = "") {
      const app = new App({ url: broker.url, logger, version: String(++version) });
      app.task("order", { queue: queue.name, ...options }, (_, job) =>
        handler(job, (name) => job.step(name, () => (effects.push(name) > 0 ? name : ""))),
      );
      const worker = app.work(undefined, { signals: false });
      t.after(() => worker.close({ grace: 0 }));
      await until(async () => {
        const { state, held, waitsFor } = await handle.info();
        const isStopped = held?.version === String(version) || waitsFor?.name === signal;
        return isStopped || state === "done" || state === "dead";
      });
      await worker.close();
      const { held, result, error, state } = await handle.info();
      return state === "done" ? result?.json() : (held?.error ?? error);
    },
  };
}

/** Returns a job that has saved `steps`, and whose wait for "go" has just ended. */
async function woken(t: TestContext, ...steps: string[]) {
  const old = await earlierJob(t);
  await old.receive();
  await old.save(...steps);
  await old.waitFor("go");
  await old.handle.signal("go");
  return old;
}

const shipping: Handler = async (job, step) => {
  await step("reserve");
  await job.waitForSignal("go");
  await step("charge");
  await job.waitForSignal("shipped");
  await step("mail");
  await job.waitForSignal("rated");
  return step("thank");
};

const racing: Handler = async (job, step) => {
  const outcomes = ["paid", "expired"].map((name) => job.waitForSignal(name).then(() => name));
  const outcome = await step(`handle ${await Promise.race(outcomes)}`);
  await job.waitForSignal("shipped");
  return outcome;
};

const withoutAudit: Handler = async (job, step) => {
  await step("charge");
  await job.waitForSignal("go");
  return step("ship");
};

describe("a workflow with untimed calls", { concurrency: 4 }, () => {
  test("passes a wait that has ended without an order, and never numbers it", async (t) => {
    const old = await woken(t, "reserve");
    await old.receive();
    await old.save("charge");
    await old.waitFor("shipped");
    await old.handle.signal("shipped");
    await old.run(shipping, {}, "rated");
    const { items = [] } = await lookUp(old.queue, old.handle.id, "/steps");
    assert.equal(items.find(({ name }) => name === "go")!.order, undefined);
    await old.handle.signal("rated");
    assert.deepEqual([await old.run(shipping), old.effects], ["thank", ["mail", "thank"]]);
  });

  test("keeps the winner of a race whose loser ends after the upgrade", async (t) => {
    const old = await earlierJob(t);
    await old.receive();
    for (const signal of ["paid", "expired"]) await old.open(signal);
    await old.suspend("paid", "expired");
    await old.handle.signal("paid");
    const running = old.run(racing);
    await until(async () => old.effects.length > 0 && (await old.handle.info()).suspended);
    await old.handle.signal("expired");
    await old.handle.signal("shipped");
    assert.deepEqual([await running, old.effects], ["handle paid", ["handle paid"]]);
  });

  test("lets its branches take a semaphore in another order", async (t) => {
    const old = await woken(t, "c", "b", "a");
    const result = await old.run(async (job, step) => {
      const limited = limiter(1);
      await Promise.all([..."abc"].map((name) => limited(() => step(name))));
      await job.waitForSignal("go");
      return step("d");
    });
    assert.deepEqual([result, old.effects], ["d", ["d"]]);
  });

  test("keeps a timer's win over a step", async (t) => {
    const old = await woken(t, "late", "quote");
    const result = await old.run(async (job, step) => {
      const winner = await Promise.race([step("quote").then(() => "in time"), sleep(50, "late")]);
      await step(winner);
      await job.waitForSignal("go");
      return winner;
    });
    assert.deepEqual([result, old.effects], ["late", []]);
  });

  test("is held for a removed step, until that is retired", async (t) => {
    const old = await woken(t, "audit", "charge");
    assert.match(String(await old.run(withoutAudit)), /has not made the saved calls "audit"/);
    const result = await old.run(withoutAudit, { retiredCalls: ["audit"] });
    assert.deepEqual([result, old.effects], ["ship", ["ship"]]);
  });

  test("is held for a caught failure that was not saved, and has a way out", async (t) => {
    const old = await woken(t, "invoice");
    const failedBefore = new Set<string>();
    const handlerOf =
      (isFixed: boolean): Handler =>
      async (job, step) => {
        const hasFailedBefore = isFixed && failedBefore.has(job.workflowId);
        failedBefore.add(job.workflowId);
        if (hasFailedBefore || !(await step("charge").catch(() => false))) await step("invoice");
        await job.waitForSignal("go");
        return step("ship");
      };
    const cure = /wants the step "charge".*do not just proceed.*without calling the step/s;
    assert.match(String(await old.run(handlerOf(false))), cure);
    assert.equal(await old.run(handlerOf(true)), "ship");
    assert.deepEqual(old.effects, ["ship"]);
  });

  test("is held if several branches have caught failures that were not saved", async (t) => {
    const old = await woken(t, "invoice a", "invoice b");
    const result = await old.run(async (job, step) => {
      await Promise.all(
        [..."ab"].map((name) => step(`charge ${name}`).catch(() => step(`invoice ${name}`))),
      );
      await job.waitForSignal("go");
    });
    assert.deepEqual(old.effects, []);
    assert.match(String(result), /wants the step "charge a".*do not just proceed/s);
  });

  test("is held if it has handled the failures of allSettled, which were not saved", async (t) => {
    const old = await woken(t, "invoice a", "invoice b");
    const result = await old.run(async (job, step) => {
      const charges = await Promise.allSettled([step("charge a"), step("charge b")]);
      for (const [index, { status }] of charges.entries())
        if (status === "rejected") await step(`invoice ${"ab"[index]}`);
      await job.waitForSignal("go");
    });
    assert.deepEqual(old.effects, []);
    assert.match(String(result), /wants the step "charge a".*do not just proceed/s);
  });

  test("finishes without a result that cannot be stored", async (t) => {
    const old = await woken(t, "reserve");
    await old.run(async (job, step) => {
      await step("reserve");
      await job.waitForSignal("go");
      const cycle: unknown[] = [await step("charge")];
      cycle.push(cycle);
      return cycle;
    });
    const { state, result } = await old.handle.info();
    assert.deepEqual([state, result, old.effects], ["done", undefined, ["charge"]]);
  });

  test("may still send values that JSON changes", async (t) => {
    const old = await woken(t, "reserve");
    const at = new Date(0);
    const other = new App({ url: broker.url, logger: { warn() {} } });
    const report = other.task<{ at: Date }>("report", { queue: newQueue().name });
    const result = await old.run(async (job, step) => {
      await step("reserve");
      await job.waitForSignal("go");
      await job.setStatus("since", { at });
      await job.start("child", report, { at });
      await job.step("publish", () => report.publish({ at }));
      return [await job.step("charge", () => ({ at })), { at }];
    });
    assert.deepEqual(result, [{ at: at.toISOString() }, { at: at.toISOString() }]);
  });

  test("says how to catch a step's failure when it dies of one", async (t) => {
    const old = await woken(t, "reserve");
    await old.run(async (job, step) => {
      await step("reserve");
      await job.waitForSignal("go");
      await job.step("charge", () => Promise.reject(new RangeError("declined")));
    });
    assert.match(old.warnings.join(), /gets StepFailed.*error.type === "RangeError"/);
  });
});
