// A replay repeats no send, and does not continue with other data. Correct programs still run.
import assert from "node:assert/strict";
import { Readable } from "node:stream";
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

test("another variable called job, and a stream's forEach, lack no await", async () => {
  // A bundler would rename the inner variable.
  const shadowing = new Function(`return async (_, job) => {
    await job.step("first", () => {});
    for (const job of [{ call: () => true }]) if (job.call()) return "called";
  }`)();
  assert.equal(await run(shadowing), "called");
  const paid: string[] = [];
  await run(async (_, job) => {
    await Readable.from(["a"]).forEach(async (id) => {
      await job.step(id, () => paid.push(id));
    });
  });
  assert.deepEqual(paid, ["a"]);
});

test("a step may modify an input that it returns", async () => {
  const result = await run(async (_, job) => {
    let lines: number[] = [];
    lines = await job.options({ input: lines }).step("add", () => (lines.push(120), lines));
    return lines;
  });
  assert.deepEqual(result, [120]);
});

test("a replay is held if it skips a step that has changed a variable of the handler", async () => {
  const mistakes: Record<string, Parameters<typeof run>[0]> = {
    async orderId(_, job) {
      let orderId;
      await job.step("create", () => void (orderId = "order-17"));
      return job.step("ship", () => `shipping ${orderId!}`);
    },
    async receipts(_, job) {
      const receipts: string[] = [];
      await job.step("pay", () => {
        if (receipts.length > 1) throw new Error("they are paid");
        for (const name of ["anna", "bert"]) receipts.push(name);
      });
      return { all: [...receipts] };
    },
    async state(_, job) {
      const state = { order: { total: 0 } };
      const add = () => (state.order.total += 120);
      await job.step("add", add);
      return state;
    },
    async isPaid(_, job) {
      let round = 0,
        isPaid = false;
      // oxlint-disable-next-line no-unmodified-loop-condition -- the step modifies it
      while (!isPaid && round < 3) await job.step(`poll-${round++}`, () => (isPaid = true));
    },
  };
  for (const [name, handler] of Object.entries(mistakes))
    await assert.rejects(run(handler), new RegExp(`has changed its outer variable "${name}"`));
});

test("a step may change a variable whose value no later code needs", async () => {
  let charges = 0;
  const connect = () => ({ query: () => 1, close() {} });
  const programs: Record<string, Parameters<typeof run>[0]> = {
    async ofTheModule(_, job) {
      await job.step("charge", () => charges++);
      return charges;
    },
    async scratch(_, job) {
      let response;
      const first = await job.step("a", () => ((response = { n: 0 }), response.n));
      return first + (await job.step("b", () => ((response = { n: 1 }), response.n)));
    },
    async onlyLogged(_, job) {
      let tries = 0;
      await job.step("a", () => tries++);
      await job.step("b", () => tries++);
      job.log.info(`it took ${tries} tries`, { tries });
      return 1;
    },
    async openedOnDemand(_, job) {
      let pool: ReturnType<typeof connect> | undefined;
      await job.step("a", () => {
        if (!pool) pool = connect();
      });
      return job.step("b", () => (pool ??= connect()).query());
    },
    async closed(_, job) {
      let browser: ReturnType<typeof connect> | undefined;
      try {
        return await job.step("a", () => (browser = connect()).query());
      } finally {
        if (browser) browser.close();
      }
    },
    async cleanedUp(_, job) {
      let file: string | undefined;
      try {
        return await job.step("a", () => ((file = "draft"), 1));
      } finally {
        if (file) await sleep(1);
      }
    },
    async notReached(_, job) {
      const errors: unknown[] = [];
      let token = 1;
      await job.step("a", () => {
        try {
          if (connect().query() === 401) token = 2;
        } catch (error) {
          errors.push(error);
        }
        if (token === 1) return;
        token = 3;
      });
      return token + errors.length;
    },
    async destructured(_, job) {
      let cursor = 0;
      ({ cursor } = await job.step("page", () => {
        cursor = 1;
        return { cursor };
      }));
      return cursor;
    },
    async rolledBack(_, job) {
      let tx: { rollback(): void } | undefined;
      try {
        return await job.step("a", () => ((tx = { rollback() {} }), 1));
      } catch (error) {
        tx?.rollback();
        throw error;
      }
    },
    async ownMethod(_, job) {
      const table = { add: (n: number) => n };
      await job.step("a", () => table.add(1));
      return table.add(1);
    },
    async reloadedRow(_, job) {
      const user = structuredClone({ id: 1, isPaid: false });
      await job.step("pay", () => (user.isPaid = true));
      return user.id;
    },
    async waived(_, job) {
      const memo = new Map<string, number>();
      await job.options({ compare: false }).step("a", () => void memo.set("rate", 1));
      return memo.get("rate") ?? 1;
    },
    // A bundler would rename the inner variables.
    shadowed: new Function(`return async (_, job) => {
      let id = 1, rows = [];
      await job.step("a", () => { let id; id = 2; [[]].forEach((rows) => rows.push(id)) });
      return id + rows.length;
    }`)(),
    minified: new Function(
      `return async(e,t)=>{let n=1;await t.step("a",()=>{let r=Date.now(),n=r;return n});return n}`,
    )(),
  };
  for (const [name, handler] of Object.entries(programs)) assert.equal(await run(handler), 1, name);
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

test("a missing await fails before the first effect", async () => {
  let effects = 0;
  const pay = () => ++effects;
  const handlers = [
    async (_: void, job: Job) => {
      if (!job.ask("approve", 1)) return;
      await job.step("pay", pay);
    },
    async (_: void, job: Job) => {
      const approved: unknown = job.ask("approve", 1);
      if (approved) await job.step("pay", pay);
    },
    async (_: void, job: Job) => {
      job.wait("cool", "1d");
      await job.step("pay", pay);
    },
    async (_: void, job: Job) => {
      [1, 2].forEach(async (order) => {
        await job.step(`charge-${order}`, pay);
        await job.step(`ship-${order}`, pay);
      });
    },
    async (_: void, job: Job) => {
      (await job.step("list", () => [1, 2]))
        .filter((order) => order > 0)
        .forEach(async (order) => await job.step(`charge-${order}`, pay));
    },
    async (_: void, job: Job) => {
      await [1, 2].map(String).forEach(async (order) => await job.step(order, pay));
    },
  ];
  for (const handler of handlers) await assert.rejects(run(handler), /lacks an await/);
  assert.equal(effects, 0);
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
