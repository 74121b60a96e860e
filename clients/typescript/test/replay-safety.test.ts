// A replay repeats no send, and does not continue with other data. Correct programs still run.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { z } from "zod";
import { App, type Job } from "mortarmq";
import { limiter } from "./limiter.js";

const quiet = { warn() {}, error() {}, info() {}, debug() {} };

async function run(
  handler: (args: void, job: Job) => Promise<unknown>,
  app = new App({ logger: quiet }),
) {
  const task = app.task("main", {}, handler as never);
  using recorder = app.testing();
  const handle = await task.publish({} as never);
  await recorder.drain();
  return await handle.result();
}

test("every way to send is skipped by a replay", async () => {
  const app = new App();
  const topic = app.topic<number>("paid");
  const mail = app.task("mail", {}, async (_: { n: number }, job) => job.wait("open", "9h"));
  const seen = new Set<string>();
  const order = app.task("order", {}, async (_, job) => {
    const handle = await mail.publish({ n: 1 }, { id: "" });
    await handle.signal("hello");
    seen.add([handle.id, await topic.publish(7), await mail.publishMany([{ n: 1 }])].join());
    await job.wait("a", "1h");
    await job.wait("b", "1h");
  });
  using recorder = app.testing();
  await order.publish({});
  await recorder.drain();
  assert.equal(recorder.jobs.length, 3);
  assert.deepEqual(recorder.events(topic), [7]);
  assert.equal(seen.size, 1);
});

test("a workflow with a note of 0.12.0 pairs sends that vary, also its later ones", async () => {
  const note = { "sent:f2ab5e78413267d4:3c80:ba2a7620:e3b0c4:0:0": { sent: { id: "old" } } };
  const app = new App();
  const mail = app.task("mail", {}, (_: { token: string }) => {});
  const runs: string[] = [];
  const order = app.task("order", {}, async (_, job) => {
    runs.push(runs.length > 0 ? (await mail.publish({ token: `token-${runs.length}` })).id : "old");
    if (runs.length === 1) await job.setStatus("mortarmq.sent.0", [0, note]);
    await job.wait("a", "1h");
    await mail.publish({ token: `token-${runs.length}` });
    await job.wait("b", "1h");
  });
  using recorder = app.testing();
  const handle = await order.publish({});
  await recorder.drain();
  await handle.result();
  assert.deepEqual(new Set(runs), new Set(["old"]));
  assert.equal(recorder.jobs.length, 2);
});

test("a test's last replay repeats no send that has followed the last call", async () => {
  const app = new App();
  const mail = app.task("mail", {}, (_: { n: number }) => {});
  const order = app.task("order", {}, async (_, job) => {
    const limit = limiter(2);
    const notify = async (n: number) => {
      await job.step(`step-${n}`, () => sleep(20 * (5 - n)));
      await job.wait(`wait-${n}`, "1h");
      await mail.publish({ n });
    };
    await Promise.all([1, 2, 3, 4].map((n) => limit(() => notify(n))));
  });
  using recorder = app.testing();
  await order.publish({});
  await recorder.drain();
  assert.equal(recorder.jobs.length, 1 + 4);
});

test("a replay holds a publish into the outbox, unless an id or a step makes it safe", async () => {
  const outbox = { query: async () => ({ rows: [] }) };
  const order = (id: string | undefined, isInStep: boolean) => {
    const app = new App({ logger: quiet });
    const mail = app.task("mail", {}, (_: object) => {});
    const publish = async () => void (await mail.publish({}, { outbox, id }));
    return run(async (_, job) => {
      await (isInStep ? job.step("mail", publish) : publish());
      await job.wait("pause", "1h");
    }, app);
  };
  await assert.rejects(order(undefined, false), /repeat a publish into the outbox/);
  await order("mail-17", false);
  await order(undefined, true);
});

test("a replay beyond the limit of sends is held", async () => {
  const app = new App();
  const mail = app.task("mail", {}, (_: { n: number }) => {});
  const handler = async (_: void, job: Job) => {
    for (let n = 0; n < 1025; n++) await mail.publish({ n });
    await job.wait("a", "1h");
  };
  await assert.rejects(run(handler, app), /may be repeating a send/);
});

test("Promise.all calls a query's then once, and still reports what it rejects", async () => {
  let queries = 0;
  // oxlint-disable-next-line no-thenable -- query builders are such objects
  const query = { then: (resolve: (rows: number) => void) => resolve(++queries) };
  const result = await run(async () => [
    await Promise.all([query, "plain"]),
    await Promise.all(new Set([1, 2])),
    await Promise.all([query, Promise.reject(new Error("down"))]).catch(String),
  ]);
  assert.deepEqual(result, [[1, "plain"], [1, 2], "Error: down"]);
  assert.equal(queries, 2);
});

/** Bills each of the days `first` in a loop, which a replay finds as the days `later`. */
function bill(toInput: (day: string, runs: number) => unknown, first: string[], later = first) {
  let runs = 0;
  return run(async (_, job) => {
    const billed = [];
    const before = runs++;
    for (const [index, day] of (before === 0 ? first : later).entries()) {
      const input = toInput(day, before);
      billed.push(await job.options({ input }).step(`bill-${index}`, () => day));
      await job.wait("pause", "1h");
    }
    return billed;
  });
}

const days = ["2027-01-01", "2027-01-02"];
const opaque = new (class Client {
  isOpen = true;
})();
class Row {
  constructor(readonly fields: object) {}
  toJSON = () => this.fields;
}

test("a loop over instances that describe their content is held if they move", async () => {
  const values = [
    (day: string) => Temporal.PlainDate.from(day),
    (day: string) => ({ opaque, at: new Set([Temporal.Instant.from(`${day}T00:00Z`)]) }),
    (day: string) => new URL(`https://example.com/${day}`),
    (day: string) => new URLSearchParams({ day }),
    (day: string) => new Float64Array([Date.parse(day)]),
  ];
  for (const toInput of values) {
    assert.deepEqual(await bill(toInput, days), days);
    await assert.rejects(bill(toInput, days, days.toReversed()), /other arguments|have moved/);
    await assert.rejects(bill(toInput, days, [days[1]!, "2027-01-03"]), /other arguments/);
  }
  const toRow = (day: string) => new Row({ day });
  await assert.rejects(bill(toRow, days, days.toReversed()), /have moved/);
});

test("a loop over children with Temporal arguments is held if they move", async () => {
  const app = new App({ logger: quiet });
  const child = app.task("child", { strict: false }, (_: { day: unknown }) => {});
  let runs = 0;
  const handler = async (_: void, job: Job) => {
    for (const [index, day] of (runs++ === 0 ? days : days.toReversed()).entries()) {
      await job.call(`bill-${index}`, child, { day: Temporal.PlainDate.from(day) });
    }
  };
  await assert.rejects(run(handler, app), /other arguments|have moved/);
});

test("a row may change between runs, and a call without a full digest goes on", async () => {
  assert.deepEqual(await bill((day, version) => new Row({ day, version }), days), days);
  // Release 0.11.0 has stored a Temporal value as it stores any other instance.
  const upgraded = (day: string, runs: number) => ({
    day,
    at: runs === 0 ? opaque : Temporal.PlainDate.from(day),
  });
  assert.deepEqual(await bill(upgraded, days), days);
});

test("accepted arguments are converted, but not checked again", async () => {
  let isOpen = true;
  const schemas = [
    z.object({
      due: z
        .string()
        .refine(() => isOpen)
        .transform((text) => new Date(text)),
    }),
    v.object({
      due: v.pipe(
        v.string(),
        v.transform((text) => new Date(text)),
        v.check(() => isOpen),
      ),
    }),
  ];
  for (const schema of schemas) {
    isOpen = true;
    const app = new App();
    const task = app.task(
      "remind",
      { schema: schema as (typeof schemas)[0] },
      async ({ due }, job) => {
        await job.step("close", () => (isOpen = false));
        await job.wait("a", "1h");
        return due.getUTCFullYear();
      },
    );
    using recorder = app.testing();
    const handle = await task.publish({ due: "2030-01-01" });
    await recorder.drain();
    assert.equal(await handle.result(), 2030);
  }
});

async function process(job: Job, order: number) {
  await job.step(`charge-${order}`, () => sleep(20));
  await job.step(`ship-${order}`, () => order);
}

test("a forgotten branch in another function does not end as done", async () => {
  const handler = async (_: void, job: Job) => void [1, 2].map((order) => process(job, order));
  await assert.rejects(run(handler), /without awaiting the branch/);
});

test("calls may be awaited later, collected with forEach, or lose a race", async () => {
  const result = await run(async (_, job) => {
    const pause = job.wait("pause", "1h");
    const steps: Promise<number>[] = [];
    [1, 2].forEach((n) => steps.push(job.step(`step-${n}`, () => n)));
    await pause;
    return (await Promise.all(steps)).length;
  });
  assert.equal(result, 2);
  await run(async (_, job) => Promise.race([process(job, 1), sleep(1)]));
});

test("a signal of null throws, and one without a value does not", async () => {
  const app = new App();
  const refund = app.task("refund", {}, async (_, job) => job.waitForSignal("decision"));
  using recorder = app.testing();
  const handle = await refund.publish({});
  await assert.rejects(handle.signal("decision", null), /null would arrive as true/);
  await handle.signal("decision");
  await recorder.drain();
  assert.equal(await handle.result(), true);
});
