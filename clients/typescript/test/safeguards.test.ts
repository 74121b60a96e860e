// The safeguards of workflows that depend on JavaScript. The others are in the conformance suite.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import {
  App,
  RetryLater,
  StepFailed,
  type AppOptions,
  type EndedWithStarts,
  type Job,
} from "mortarmq";
import * as v from "valibot";
import { z } from "zod";
import { commandWith, pathOf } from "./command.js";
import { broker, lookUp, newQueue, script, until, work as workQueue } from "./helpers.js";
import { limiter } from "./limiter.js";
import { retire, testWithoutReplays } from "./replay/brokers.js";
import { inVirtualTime } from "./replay/time.js";

function setUp(t: TestContext, options: AppOptions = {}, queue = newQueue()) {
  const warnings: string[] = [];
  const app = new App({
    url: broker.url,
    logger: { warn: (line) => warnings.push(line) },
    defaults: { queue: queue.name, backoff: 0 },
    ...options,
  });
  const work = () => {
    const worker = app.work(undefined, { signals: false });
    t.after(() => worker.close({ grace: 0 }).catch(() => {}));
    return worker;
  };
  const count = (pattern: RegExp) => warnings.filter((line) => pattern.test(line)).length;
  return { app, queue, work, count };
}

for (const [timerMillis, stepMillis] of [
  [300, 1000],
  [30_000, 40_000],
] as const) {
  test(`a timer of ${timerMillis} ms keeps its win, though both outcomes make the same calls`, (t) =>
    inVirtualTime(async () => {
      const { app } = setUp(t);
      const task = app.task("order", {}, async (_, job) => {
        const quote = job.step("quote", () => sleep(stepMillis, "quote"));
        const winner = await Promise.race([quote, sleep(timerMillis, "timeout")]);
        await job.step("report", () => sleep(1.5 * stepMillis));
        await job.wait("pause", "1h");
        return job.step("bill", () => winner);
      });
      testWithoutReplays(app);
      assert.equal(await (await task.publish()).result(), "timeout");
    }));
}

test("a timer keeps its win while another branch has the latest return", (t) =>
  inVirtualTime(async () => {
    for (const auditMillis of [430, 500]) {
      const { app } = setUp(t);
      const task = app.task("order", {}, async (_, job) => {
        const audit = sleep(auditMillis).then(() => job.step("audit", () => {}));
        const quote = job.step("quote", () => sleep(700, "quote"));
        const winner = await Promise.race([quote, sleep(500, "timeout")]);
        await Promise.all([audit, job.step("report", () => {})]);
        await job.wait("pause", "1h");
        return winner;
      });
      testWithoutReplays(app);
      assert.equal(await (await task.publish()).result(), "timeout");
    }
  }));

/** Lets a step race a timer of 300 ms, and returns the winner that a later run sees. */
async function raceTimer(job: Job, millis = 100): Promise<string> {
  const winner = await Promise.race([
    job.step("quote", () => sleep(millis, "quote")),
    sleep(300, "timeout"),
  ]);
  await job.step("report", () => {});
  await job.wait("pause", "1h");
  return winner;
}

test("a race keeps either winner after a step is removed, or a pool has shrunk", (t) =>
  inVirtualTime(async () => {
    for (const [millis, winner] of [
      [100, "quote"],
      [1000, "timeout"],
    ] as const) {
      const { app } = setUp(t);
      const runs = { edited: 0, pool: 0 };
      const edited = app.task("edited", {}, async (_, job) => {
        if (runs.edited++ === 0) {
          const audit = job.step("audit", () => {});
          retire(app, "edited", "audit");
          await audit;
        }
        return raceTimer(job, millis);
      });
      const pool = app.task("pool", {}, async (_, job) => {
        const limited = limiter(runs.pool++ === 0 ? 2 : 1);
        const pack = limited(() => job.step("pack", () => sleep(500)));
        return (await Promise.all([pack, limited(() => raceTimer(job, millis))]))[1];
      });
      testWithoutReplays(app);
      for (const task of [edited, pool])
        assert.equal(await (await task.publish()).result(), winner);
    }
  }));

test("a step keeps its win while the replay waits for a slow branch", (t) =>
  inVirtualTime(async () => {
    const { app } = setUp(t);
    const slow = app.task("slow", {}, async (_, job) => {
      const [winner] = await Promise.all([
        job.step("load", () => sleep(5000)).then(() => raceTimer(job)),
        sleep(5050).then(() => job.step("audit", () => {})),
      ]);
      return winner;
    });
    testWithoutReplays(app);
    assert.equal(await (await slow.publish()).result(), "quote");
  }));

for (const [shape, fetchAll] of Object.entries({
  "a sequence": (fetch: (name: string) => Promise<null>) => fetch("a").then(() => fetch("b")),
  "a pair": (fetch: (name: string) => Promise<null>) => Promise.all([fetch("a"), fetch("b")]),
})) {
  test(`${shape} of steps keeps its win while the replay waits for a slow branch`, (t) =>
    inVirtualTime(async () => {
      const { app } = setUp(t);
      const task = app.task("order", {}, async (_, job) => {
        const audit = sleep(5050).then(() => job.step("audit", () => {}));
        await job.step("load", () => sleep(5000));
        const quotes = fetchAll((name) => job.step(name, () => sleep(100)));
        const winner = await Promise.race([quotes.then(() => "quotes"), sleep(300, "timeout")]);
        await Promise.all([job.step("report", () => {}), audit, quotes]);
        await job.wait("pause", "1h");
        return winner;
      });
      testWithoutReplays(app);
      assert.equal(await (await task.publish()).result(), "quotes");
    }));
}

test("a race keeps either winner if a branch ends in slow code, also after 45 stalls", (t) =>
  inVirtualTime(async () => {
    const { app, count } = setUp(t);
    const begun = new Set<string>();
    const task = app.task("order", {}, async (args: { millis: number; others: number }, job) => {
      const limited = limiter(begun.has(job.id) ? 1 : 3);
      begun.add(job.id);
      const pack = (i: number) => sleep(5).then(() => job.step(`pack ${i}`, () => sleep(20)));
      const packs = Array.from({ length: args.others }, (_, i) => limited(() => pack(i)));
      const winner = await limited(async () => {
        const quote = job.step("quote", () => sleep(args.millis)).then(() => sleep(300, "quote"));
        const first = await Promise.race([quote, sleep(500, "timeout")]);
        await Promise.all([job.step("report", () => {}), quote]);
        return first;
      });
      await Promise.all(packs);
      await job.wait("pause", "1h");
      return winner;
    });
    testWithoutReplays(app);
    for (const others of [0, 45]) {
      const winners = [];
      for (const millis of [100, 900])
        winners.push(await (await task.publish({ millis, others })).result());
      assert.deepEqual(winners, ["quote", "timeout"]);
      assert.equal(count(/order of a replay/), others > 0 ? 1 : 0);
    }
  }));

test("slow code that varies neither delays a wake nor causes a warning", (t) =>
  inVirtualTime(async () => {
    const { app, count } = setUp(t);
    const loads: number[] = [];
    const task = app.task("agent", {}, async (_, job) => {
      const began = Date.now();
      await job.step("load", () => sleep(60_000));
      loads.push(Math.round((Date.now() - began) / 1000));
      await sleep(100 * loads.length);
      for (const name of "abc") await job.wait(name, "1h");
    });
    testWithoutReplays(app);
    await (await task.publish()).result();
    assert.deepEqual([loads.filter(Boolean), count(/of a replay/)], [[60], 0]);
  }));

test("a loop by id is held in another order, and under other names", (t) =>
  inVirtualTime(async () => {
    for (const later of ["pay-", "charge-"]) {
      const { app } = setUp(t);
      let paid = "";
      const task = app.task("payroll", {}, async ({ ids }: { ids: string[] }, job) => {
        const isFirst = job.attempt === 1;
        for (const id of isFirst ? ids : ids.toReversed()) {
          if (isFirst && id === "c") throw new Error("the worker crashes");
          await job.step((isFirst ? "pay-" : later) + id, () => (paid += id));
        }
      });
      const recorder = testWithoutReplays(app);
      await task.publish({ ids: [..."abcd"] });
      await recorder.drain({ throws: false });
      assert.deepEqual([paid, recorder.jobs[0]!.state], ["ab", "held"]);
    }
  }));

test("a step may have begun if the starts are not known", async (t) => {
  const { app } = setUp(t);
  const undo = app.task("undo", {}, (ended: EndedWithStarts) => ended.mayHaveBegun("charge"));
  app.task("order", { onDead: undo });
  const ended = {
    job: "1",
    queue: "shop",
    task: "order",
    state: "dead",
    reason: "",
    error: "",
    arguments: {},
    steps: {},
  } as const;
  const answers = [undefined, ["charge"], []].map((begun) => undo.run({ ...ended, begun }));
  assert.deepEqual(await Promise.all(answers), [true, true, false]);
});

test("an app sets up new queues, follows retries, and yields to an option", async (t) => {
  const { app, queue, work } = setUp(t, { history: "1h" });
  const loose = app.task("loose", { strict: false }, (_: { at: Date }) => {});
  let runs = 0;
  const task = app.task("order", { attempts: 1 }, (_: { at?: Date }) => runs++ || assert.fail());
  await loose.publish({ at: new Date() });
  await assert.rejects(task.publish({ at: new Date() }), /Date/);
  const { settings } = await queue.info();
  assert.deepEqual([settings.replace_keeps_due, settings.history_steps], [1, 1]);
  work();
  const job = await task.publish({});
  await job.wait();
  await job.retry();
  assert.equal(await job.result(), 1);
  assert.equal((await job.wait({ followRetries: false })).state, "dead");
});

type Model = (signal?: AbortSignal) => Promise<string>;

const interrupted: [string, string, (job: Job, model: Model) => Promise<string>][] = [
  ["a task", "whole", (job, model) => model(job.signal)],
  ["a step", "whole", (job, model) => job.step("answer", () => model(job.signal))],
  [
    "a step with its handler's signal",
    "whole",
    (job, model) => {
      const { signal } = job;
      return job.step("answer", () => model(signal));
    },
  ],
  [
    "a step that is merely late",
    "late",
    (job, model) => {
      job.signal.throwIfAborted();
      return job.step("answer", () => model());
    },
  ],
];

for (const [name, wanted, handler] of interrupted) {
  test(`after a timeout, ${name} has the ${wanted} result`, (t) =>
    inVirtualTime(async () => {
      const { app } = setUp(t);
      let calls = 0;
      const model: Model = async (signal) => {
        if (calls++ > 0) return "whole";
        return signal ? once(signal, "abort").then(() => "half") : sleep(2000, "late");
      };
      const task = app.task("chat", { timeout: "1s" }, (_, job) => handler(job, model));
      testWithoutReplays(app);
      const result = await (await task.publish()).result();
      assert.equal(result, wanted);
    }));
}

test("a stop makes the outcome of a step unknown, and does not repeat it", async (t) => {
  const { app, work } = setUp(t);
  let commands = 0;
  const task = app.task("agent", { attempts: 1 }, (_, job) =>
    job
      .options({ atMostOnce: true })
      .step("run", async () => {
        commands++;
        await once(job.signal, "abort");
      })
      .catch((error: unknown) => error instanceof StepFailed && [error.type, error.outcomeUnknown]),
  );
  const job = await task.publish();
  const first = work();
  await until(() => commands > 0);
  await first.close({ grace: 0 });
  work();
  assert.deepEqual([await job.result(), commands], [["Interrupted", true], 1]);
});

test("an aborted step that runs at most once has an unknown outcome in each run", async (t) => {
  const { app, work } = setUp(t);
  const seen: unknown[] = [];
  const task = app.task("agent", {}, async (_, job) => {
    const run = (name: string, call: () => unknown) =>
      job
        .options({ atMostOnce: true })
        .step(name, call)
        .catch((error: unknown) => seen.push((error as StepFailed).outcomeUnknown));
    await run("aborted", () => sleep(60_000, null, { signal: AbortSignal.timeout(1) }));
    await run("declined", () => Promise.reject(new Error("declined")));
    await job.wait("pause", 200);
  });
  work();
  await (await task.publish()).result();
  assert.deepEqual(seen, [true, false, true, false]);
});

const errorWith = (fields: object) => Object.assign(new Error("failed"), fields);

test("so has a step that fails with the timeout of any library", async (t) => {
  const { app, work } = setUp(t);
  class HeadersTimeoutError extends Error {}
  const errors = [
    errorWith({ code: "ECONNABORTED" }),
    errorWith({ cause: new HeadersTimeoutError() }),
    errorWith({ detail: errorWith({ code: "ETIMEDOUT" }) }),
    errorWith({ code: "ECONNREFUSED" }),
  ];
  const task = app.task("pay", {}, ({ at }: { at: number }, job) =>
    job
      .options({ atMostOnce: true })
      .step("pay", () => Promise.reject(errors[at]))
      .catch((error: unknown) => (error as StepFailed).outcomeUnknown),
  );
  work();
  const results = errors.map(async (_, at) => (await task.publish({ at })).result());
  assert.deepEqual(await Promise.all(results), [true, true, true, false]);
});

type Order = { lines: Record<string, unknown>[] };
type OrderSchema = z.ZodType<Order, Order> | v.GenericSchema<Order>;

const zodOrder = (line: z.ZodRawShape) => z.object({ lines: z.array(z.object(line)) });
const valibotOrder = (line: v.ObjectEntries) => v.object({ lines: v.array(v.object(line)) });
const amount = z.number().default(0);
const euros = zodOrder({ amount, currency: z.string().default("EUR") });
const withTax = (tax: number) =>
  z.object({ lines: z.array(z.object({ amount }).transform((line) => ({ ...line, tax }))) });
const inEuros = { amount: 120, currency: "EUR" };
const deploys: [string, OrderSchema, OrderSchema, object | undefined][] = [
  ["a changed default", euros, zodOrder({ amount, currency: z.string().default("USD") }), inEuros],
  ["a removed default", euros, zodOrder({ amount, currency: z.string().optional() }), inEuros],
  ["an added field", zodOrder({ amount }), euros, inEuros],
  ["a removed field", euros, zodOrder({ amount }), { amount: 120 }],
  ["a corrected transform", withTax(7), withTax(19), { amount: 120, tax: 19 }],
  ["a renamed field", zodOrder({ amount }), zodOrder({ total: amount }), undefined],
  [
    "a renamed field of valibot",
    valibotOrder({ amount: v.number() }),
    valibotOrder({ total: v.optional(v.number(), 0) }),
    undefined,
  ],
];

for (const [name, before, after, line] of deploys) {
  test(`${name} ${line ? "changes no saved value" : "holds the job"}`, async (t) => {
    for (const source of ["arguments", "signal", "step"]) {
      const { app } = setUp(t);
      const schema = { "~standard": before["~standard"] };
      const options = { schema: source === "arguments" ? schema : before };
      const task = app.task<Order, Order>("refund", options, async (args, job) => {
        let order = source === "signal" ? await job.waitForSignal("order", { schema }) : args;
        if (source === "step") {
          order = await job.options({ schema }).step("load", () => ({ lines: [{ amount: 120 }] }));
        }
        await job.waitForSignal("go");
        return order;
      });
      const recorder = app.testing();
      const job = await task.publish({ lines: [{ amount: 120 }] });
      await job.signal("order", { lines: [{ amount: 120 }] });
      await recorder.drain();
      schema["~standard"] = after["~standard"];
      await job.signal("go");
      if (line) assert.deepEqual(await job.result(), { lines: [line] });
      else await assert.rejects(job.result(), /lost the field .lines\[\].amount and gained/);
    }
  });
}

test("a renamed field holds only a signal that was sent with the old one", async (t) => {
  const { app } = setUp(t);
  let schema: z.ZodType = z.object({ amount });
  const task = app.task("refund", {}, (_, job) => job.waitForSignal("sum", { schema }));
  const recorder = app.testing();
  const [early, late] = [await task.publish(), await task.publish()];
  await recorder.drain();
  await early.signal("sum", { amount: 120 });
  schema = z.object({ total: amount });
  await late.signal("sum", { total: 120 });
  assert.deepEqual(await late.result(), { total: 120 });
  await assert.rejects(early.result(), /lost the field .amount/);
});

test("a hook gets the defaults, starts and idempotency keys of the ended job", async (t) => {
  const { app, work } = setUp(t);
  let days = 0;
  const schema = z.object({ day: z.coerce.date().default(() => new Date(2030, 0, ++days)) });
  const seen: unknown[] = [];
  const onCancel = app.task("undo", {}, (ended: EndedWithStarts) => {
    seen.push([ended.arguments, ended.begun, ended.stepKey("charge")]);
  });
  const task = app.task("order", { schema, onCancel }, (args, job) =>
    job.step("charge", ({ key }) => {
      seen.push([args, ["charge"], key]);
      return sleep(60_000, null, { signal: job.signal });
    }),
  );
  work();
  const job = await task.publish({});
  await until(() => seen.length === 1);
  await job.cancel();
  await until(() => seen.length === 2);
  assert.deepEqual(seen[1], seen[0]);
});

test("a digest ignores order, objects of classes and cycles", async (t) => {
  const { app } = setUp(t);
  let runs = 0;
  const task = app.task("report", {}, async (_, job) => {
    const pool = new URL(`postgres://db/${runs}`);
    const input = runs++ ? { pool, ids: new Set([1, 2]) } : { ids: new Set([2, 1]), pool };
    await job.options({ input }).step("load", () => {});
    const cycle: unknown[] = [runs];
    cycle.push(cycle);
    await job.options({ input: cycle }).step("walk", () => {});
  });
  testWithoutReplays(app);
  await (await task.publish()).result();
  assert.equal(runs, 2);
});

test("check fails for changed arguments until a flag accepts them", async (t) => {
  const { app, queue, work } = setUp(t);
  const task = app.task("mailing", {}, async (_, job) => {
    await job.options({ input: [1, 2] }).step("batch-0", () => {});
    await job.waitForSignal("go");
  });
  work();
  const job = await task.publish();
  await until(async () => (await job.info()).suspended);
  const code = `import { App } from "${pathToFileURL(pathOf("../dist/index.js"))}";
    export const app = new App();
    app.task("mailing", { queue: process.env.QUEUE }, async (_, job) => {
      await job.options({ input: [1, 2, 3] }).step("batch-0", () => {});
      await job.waitForSignal("go");
    });`;
  for (const flags of [[], ["--accept-changed-arguments"]]) {
    const run = commandWith({ files: { "app.mjs": code } }, t, queue, [
      "check",
      "app.mjs",
      ...flags,
    ]);
    assert.equal(await run.exit, flags.length > 0 ? 0 : 1, run.output);
    assert.match(run.output, /1 have changed arguments in "batch-0"/);
    if (flags.length === 0) assert.match(run.output, /in a loop .* compare: false/);
  }
});

test("a handler that waits for a failed consumer is abandoned, also at the last attempt", (t) =>
  inVirtualTime(async () => {
    const { app, count } = setUp(t);
    const tried: string[] = [];
    const send = async (item: string) => {
      tried.push(item);
      if (item === "b") throw new Error("no such address");
      await sleep(60_000);
    };
    const task = app.task(
      "mailing",
      { attempts: 2 },
      (_, job) =>
        new Promise<void>((resolve) => {
          let left = 3;
          for (const item of "abc")
            void job.step(item, () => send(item)).then(() => --left || resolve());
        }),
    );
    testWithoutReplays(app);
    await assert.rejects((await task.publish()).result(), /no such address/);
    assert.deepEqual([tried, count(/abandoned/)], [["a", "b", "c", "b"], 1]);
  }));

test("a step that ignores its timeout leaves no chunk, and a slow catch is not abandoned", (t) =>
  inVirtualTime(async () => {
    const { app } = setUp(t);
    const task = app.task("chat", {}, async (_, job) => {
      const answer = () => sleep(2000).then(() => job.write("late"));
      const limited = job.options({ timeout: "1s", attempts: 1 });
      return limited.step("answer", answer).catch((error: StepFailed) => sleep(60_000, error.type));
    });
    const recorder = testWithoutReplays(app);
    assert.equal(await (await task.publish()).result(), "Timeout");
    assert.deepEqual(recorder.jobs[0]!.chunks, []);
  }));

test("parallel questions show their subjects, and a double click is reported", async (t) => {
  const { app, work, count } = setUp(t);
  const task = app.task("refund", {}, (_, job) =>
    Promise.all([job.ask("legal", { id: 2n ** 60n }), job.ask("sum", null, { schema: amount })]),
  );
  const first = work();
  const job = await task.publish();
  await until(async () => (await job.info()).suspended);
  await first.close();
  assert.deepEqual(await job.status("questions"), { legal: { id: 2n ** 60n }, sum: null });
  for (const answer of [false, true]) await job.signal("legal", answer);
  work();
  await until(async () => !("legal" in (await job.status<object>("questions"))!));
  await job.signal("sum", 120);
  assert.deepEqual(await job.result(), [false, 120]);
  assert.equal(count(/1 other answers to the question "legal"/), 1);
});

test("a name that is used twice is not retried, and holds a job that had got further", async (t) => {
  for (const [badRun, error] of [
    [1, /used twice/],
    [2, /diverged.*used twice/],
  ] as const) {
    const { app } = setUp(t);
    let runs = 0;
    const task = app.task("order", { attempts: 3 }, async (_, job) => {
      await job.step("pay", () => {});
      if (++runs >= badRun) await job.step("pay", () => {});
      await job.wait("pause", "1h");
    });
    const recorder = app.testing();
    await task.publish();
    await assert.rejects(recorder.drain(), error);
    assert.equal(runs, badRun);
  }
});

test("an invalid name or option is not retried", async (t) => {
  const { app } = setUp(t);
  const child = app.task("child", {}, () => {});
  const mistakes: ((job: Job) => Promise<unknown>)[] = [
    (job) => job.step("", () => {}),
    (job) => job.options({ attempts: -1 }).step("pay", () => {}),
    // @ts-expect-error decode is missing
    (job) => job.options({ encode: String }).step("pay", () => {}),
    (job) => job.wait("pause", "500d"),
    (job) => job.call("pay", child, {}, { cost: 0 }),
    (job) => job.map("pay", child, [{}], { cost: 0 }),
    (job) => job.first("any", []),
    (job) => job.setStatus("", 1),
  ];
  app.testing();
  for (const [i, call] of mistakes.entries()) {
    const job = await app
      .task(`task ${i}`, { attempts: 3 }, (_, running) => call(running))
      .publish();
    const { state, attempts } = await job.wait();
    assert.deepEqual([state, attempts], ["dead", 1], String(call));
  }
});

test("a child can opt out of the comparison of its arguments", async (t) => {
  for (const compare of [true, false]) {
    const { app } = setUp(t);
    const child = app.task("child", {}, (_: { run: number }) => {});
    let run = 0;
    const task = app.task("parent", {}, async (_, job) => {
      await job.call(`one-${compare}`, child, { run: ++run }, { compare });
      await job.map("all", child, [{ run }], { compare });
    });
    app.testing();
    const result = (await task.publish()).result();
    await (compare ? assert.rejects(result, /under computed names/) : result);
  }
});

test("a step's schema can restore a Date, but no part that it leaves as text", async (t) => {
  const { app } = setUp(t);
  const at = new Date("2030-01-02");
  const resultWith = async (name: string, seen: z.ZodType) => {
    const schema = z.object({ at: z.coerce.date(), seen });
    const task = app.task(name, {}, async (_, job) => {
      const row = await job.options({ schema }).step("insert", () => ({ at, seen: at }));
      await job.wait("pause", "1h");
      return row.at.getUTCFullYear();
    });
    return (await task.publish()).result();
  };
  app.testing();
  assert.equal(await resultWith("restored", z.coerce.date()), 2030);
  await assert.rejects(
    resultWith("as text", z.any()),
    /"insert"\.seen: Date would arrive as string/,
  );
});

test("calls with literal names are no loop, so their arguments may vary", async (t) => {
  const { app } = setUp(t);
  const child = app.task("child", {}, (_: { run: number }) => {});
  let run = 0;
  const task = app.task("parent", {}, async (_, job) => {
    await job.call("paid", child, { run: ++run });
    await job.call("packed", child, { run: ++run });
    return "done";
  });
  app.testing();
  assert.equal(await (await task.publish()).result(), "done");
});

test("a wait for the status of questions outlasts the time between two of them", async (t) => {
  const { app, work } = setUp(t);
  const task = app.task("refund", {}, async (_, job) => {
    await job.ask("first", 1, { timeout: 1 });
    await job.waitForSignal("go");
    await job.ask("second", 2);
  });
  work();
  const job = await task.publish();
  await until(async () => (await job.info()).waitsFor?.name === "go");
  const open = job.status("questions", { timeout: "5m" });
  await job.signal("go");
  assert.deepEqual(await open, { second: 2 });
});

test("the fake waits between two questions", async (t) => {
  const { app } = setUp(t);
  const task = app.task("refund", {}, async (_, job) => {
    await job.ask("first", 1);
    await job.wait("pause", "1m");
    await job.ask("second", 2);
  });
  const fake = app.testing();
  const job = await task.publish();
  await fake.drain({ skipWaits: false });
  await job.signal("first", true);
  await fake.drain({ skipWaits: false });
  assert.deepEqual(await job.status("questions", { timeout: "1h" }), { second: 2 });
});

test("a replay goes on while a test's fake timers hold back process.nextTick", async (t) => {
  const code = `import { install } from "@sinonjs/fake-timers";
    import { syncBuiltinESMExports } from "node:module";
    import { App } from "mortarmq";
    const app = new App();
    const task = app.task("order", {}, async (_, job) => {
      for (const name of "abc") await job.wait(name, "1h");
    });
    app.testing();
    install({ toFake: ["nextTick"] });
    syncBuiltinESMExports();
    await (await task.publish()).result();`;
  const run = script(t, newQueue(), code);
  assert.equal(await run.exit, 0, run.output);
});

test("children and publishes get their arguments as they were at the call", async (t) => {
  const { app } = setUp(t);
  app.use({ publish: (_, next) => Promise.resolve().then(next) });
  const schema = z.object({ page: z.object({ n: z.number() }), day: z.coerce.date<Date>() });
  const echo = app.task("echo", { schema }, ({ page, day }) => `${page.n}/${day.getTime()}`);
  const reused = { page: { n: 0 }, day: new Date(0) };
  const inLoop = (send: (name: string, args: typeof reused) => Promise<unknown>) => {
    return Promise.all(
      [1, 2].map((n) => {
        reused.page.n = n;
        reused.day.setTime(n);
        return send(String(n), reused);
      }),
    );
  };
  const parent = app.task("parent", {}, async (_, job) => [
    await inLoop((n, args) => job.call(`call-${n}`, echo, args)),
    await inLoop(async (n, args) => (await job.start(`start-${n}`, echo, args)).result()),
    await inLoop(async (n, args) => (await job.map(`map-${n}`, echo, [args])).at(0)),
  ]);
  app.testing();
  const both = ["1/1", "2/2"];
  assert.deepEqual(await (await parent.publish()).result(), [both, both, both]);
  assert.deepEqual(await inLoop(async (_, args) => (await echo.publish(args)).result()), both);
});

test("parallel steps are retried after their longest RetryLater, whichever fails first", async (t) => {
  const { app } = setUp(t);
  let retriedAt: number[] = [];
  const task = app.task("sync", {}, (_, job) => {
    const errors = [new Error("down"), new RetryLater("1h"), new RetryLater("1m")];
    return Promise.all(
      errors.map((error, i) =>
        job.step(`api-${i}`, async () => {
          await sleep(100 * i);
          if (job.failures === 0) throw error;
          retriedAt.push(Date.now());
        }),
      ),
    );
  });
  await app.simulate(
    async (sim) => {
      retriedAt = [];
      const due = Date.now() + 3_600_000;
      await task.publish();
      await sim.run();
      assert.deepEqual(
        retriedAt.map((time) => time >= due),
        [true, true, true],
      );
    },
    { faults: 0 },
  );
});

test("a restart is refused if the schema would transform its output again", async (t) => {
  const { app } = setUp(t);
  const schema = z.object({
    user: z.string().trim(),
    price: z.number().transform((whole) => whole * 100),
    month: z.number(),
  });
  app.testing();
  for (const [name, original] of [
    ["careful", { price: 5 }],
    ["careless", {}],
    ["lax", {}],
  ] as const) {
    const task = app.task(name, { schema, strict: name !== "lax" }, async (args, job) => {
      if (args.month === 1) await job.restart({ ...args, ...original, month: 2 });
    });
    const result = (await task.publish({ user: " anna", price: 5, month: 1 })).result();
    if (name === "careless")
      await assert.rejects(result, /arguments\.price: .* transform it again/);
    else await result;
  }
});

test("options after the function of a step are not ignored silently", async (t) => {
  const { app } = setUp(t);
  let payments = 0;
  // @ts-expect-error plain JavaScript allows it
  const pay = (_: unknown, job: Job) => job.step("pay", () => ++payments, { atMostOnce: true });
  const rejecting = app.task("rejecting", {}, pay);
  app.testing();
  await assert.rejects((await rejecting.publish({})).result(), /job\.options/);
  assert.equal(payments, 0);
});

test("a finally block publishes once, when no replay will reach it again", async (t) => {
  const { app, count } = setUp(t);
  const report = app.task("report", {}, () => {});
  const { jobs } = app.testing();
  const bodies: [string, (job: Job) => unknown, number][] = [
    ["wait", (job) => job.wait("pause", "1h"), 1],
    ["failure", (job) => job.step("pay", () => Promise.reject(new Error("down"))), 1],
    ["mistake", (job) => job.wait("pause", new Date(NaN)), 1],
    ["restart", (job) => job.text() === "{}" && job.restart({ again: true }), 2],
  ];
  for (const [name, body, reports] of bodies) {
    const task = app.task(name, { attempts: 3 }, async (_, job) => {
      try {
        await body(job);
      } finally {
        await report.publish();
      }
    });
    const handle = await task.publish();
    const before = jobs.length;
    await handle.wait();
    assert.equal(jobs.length - before, reports, name);
  }
  assert.equal(count(/outside a step after its run has ended/), 0);
});

test("a wait that has lost a native race is dropped", async (t) => {
  const { app } = setUp(t);
  const task = app.task("approve", { attempts: 1 }, (_, job) =>
    Promise.race([job.waitForSignal("go"), job.wait("tick", "1h")]),
  );
  app.testing();
  assert.equal(await (await task.publish()).result(), null);
});

test("a chunk may have more than 64 KiB", async (t) => {
  const { app, work } = setUp(t);
  const task = app.task("chat", {}, (_, job) =>
    job.write("x".repeat(100_000)).then(() => "written"),
  );
  work();
  assert.equal(await (await task.publish()).result(), "written");
});

test("a slow saved step does not delay branches in another order", (t) =>
  inVirtualTime(async () => {
    const wakeAfter = async (slowMillis: number, stepMillis: number) => {
      const { app } = setUp(t);
      let wokenAt = 0;
      const task = app.task("order", {}, async (_, job) => {
        await job.step("slow", () => sleep(slowMillis));
        const limited = limiter(2);
        const branch = async (i: number) => {
          await sleep(10 * (wokenAt ? 4 - i : i));
          await limited(() => job.step(`part ${i}`, () => sleep(stepMillis)));
        };
        await Promise.all([1, 2, 3].map(branch));
        wokenAt ||= Date.now();
        await job.wait("pause", "1h");
        return Date.now() - wokenAt;
      });
      testWithoutReplays(app);
      return (await task.publish()).result();
    };
    for (const stepMillis of [1, 500]) {
      assert.equal(await wakeAfter(30_000, stepMillis), await wakeAfter(10, stepMillis));
    }
  }));

test("a timer keeps its win against several steps, however slow the saved ones were", (t) =>
  inVirtualTime(async () => {
    const { app } = setUp(t);
    const task = app.task("order", {}, async (_, job) => {
      const loaded = job.step("load", () => sleep(5000));
      const quote = loaded.then(() => job.step("quote", () => sleep(5000, "quote")));
      const winner = await Promise.race([quote, sleep(6000, "timeout")]);
      await job.step("report", () => sleep(5000));
      await job.wait("pause", "1h");
      return winner;
    });
    testWithoutReplays(app);
    assert.equal(await (await task.publish()).result(), "timeout");
  }));

test("a wait leaves time for the next chunk of another branch, but not of its own", (t) =>
  inVirtualTime(async () => {
    const { app } = setUp(t);
    const task = app.task("chat", {}, async ({ beside }: { beside: string }, job) => {
      const tokens = async () => {
        for (const token of "abcd") await job.write(token).then(() => sleep(400));
      };
      const pause = async () => {
        if (beside === "nothing") await job.write("one moment");
        if (beside === "a step and a wait") await job.step("load", () => {});
        await job.wait("pause", "1h");
      };
      await Promise.all([beside !== "nothing" && tokens(), pause()]);
    });
    testWithoutReplays(app);
    for (const beside of ["a wait", "a step and a wait"]) {
      await assert.rejects((await task.publish({ beside })).result(), /write it inside a step/);
    }
    const began = Date.now();
    await (await task.publish({ beside: "nothing" })).result();
    assert.ok(Date.now() - began < 100, "of virtual time");
  }));

test("a loop whose body settles several steps is held, though it would survive a probe", (t) =>
  inVirtualTime(async () => {
    const { app } = setUp(t);
    const paid: number[] = [];
    const task = app.task("credit", {}, async (_, job) => {
      for (const id of job.attempt === 1 ? [1, 2] : [3, 1, 2]) {
        const payment = job.step(`pay-${id}`, () => paid.push(id));
        await Promise.allSettled([payment, job.step(`mail-${id}`, () => {})]);
      }
      if (job.attempt === 1) throw new Error("the worker crashes");
    });
    testWithoutReplays(app);
    await assert.rejects((await task.publish()).result(), /has not made the saved calls "pay-1"/);
    assert.deepEqual(paid, [1, 2]);
  }));

test("a signal without a value is true, unless a schema takes it", async (t) => {
  const { app, count } = setUp(t);
  const task = app.task("order", {}, async (_, job) => [
    await job.waitForSignal("a"),
    (await job.first("any", ["b"])).value,
    await job.waitForSignal("c", { schema: z.number().nullable() }),
    await job.waitForSignal("d"),
  ]);
  app.testing();
  const job = await task.publish();
  await Promise.all([job.signal("a"), job.signal("b"), job.signal("c"), job.signal("d", false)]);
  assert.deepEqual(await job.result(), [true, true, null, false]);
  assert.equal(count(/signal/), 0);
});

test("a return finishes a step that has not begun, and withdraws a question", async (t) => {
  const { app, work, count } = setUp(t);
  const effects: string[] = [];
  const forgetful = app.task("forgetful", {}, (_, job) => {
    const bill = job.step("bill", () => effects.push("bill"));
    void bill.then(() => job.step("mail", () => effects.push("mail")));
  });
  const racing = app.task("racing", {}, (_, job) =>
    Promise.race([job.ask("approve", 138), job.waitForSignal("withdrawn")]),
  );
  work();
  await assert.rejects((await forgetful.publish()).result(), /without awaiting the branch/);
  assert.deepEqual(effects, ["bill"]);
  assert.equal(count(/"bill" was running|"mail".* is not made/), 0);
  const job = await racing.publish();
  await until(async () => (await job.info()).suspended);
  await job.signal("withdrawn");
  assert.equal(await job.result(), true);
  assert.deepEqual(await job.status("questions"), {});
});

test("a test replays a long workflow a bounded number of times, and once at its end", async (t) => {
  const { app } = setUp(t);
  let runs = 0;
  const add = (sum: { total: number }) => void (sum.total += 7); // the handler's text does not show it
  const task = app.task("long", { attempts: 1 }, async (_, job) => {
    runs++;
    const sum = { total: 0 };
    for (let i = 0; i < 200; i++) await job.step(`add ${i}`, () => add(sum));
    await job.write("the end");
    return sum.total;
  });
  const recorder = app.testing();
  assert.equal(await (await task.publish()).result(), 0);
  // After each of the first 64 steps, after steps 128 and 192, at the return, and a dry run.
  assert.equal(runs, 1 + 64 + 2 + 1 + 1);
  assert.deepEqual([recorder.jobs[0]!.attempts, recorder.jobs[0]!.chunks], [1, ["the end"]]);
});

test("a deadline passes in a test and in a simulation, and an id follows RFC 9562", async (t) => {
  const { app } = setUp(t);
  const task = app.task("poll", {}, async (_, job) => {
    const deadline = (await job.now()).getTime() + 36 * 3_600_000;
    let polls = 0;
    for (; (await job.now()).getTime() < deadline; polls++) await job.wait("poll", "1d");
    return { polls, id: job.uuid("order") };
  });
  const recorder = app.testing();
  // Python's uuid.uuid5(uuid.NAMESPACE_URL, "mortarmq:test-1:order").
  const id = "986943e6-93bf-5590-95aa-dde69ee6994a";
  assert.deepEqual(await (await task.publish()).result(), { polls: 2, id });
  recorder.close();
  await app.simulate(async (sim) => {
    const job = await task.publish();
    await sim.run();
    assert.equal((await job.result()).polls, 2);
  });
});

test("a workflow records no default from the environment or a file", async (t) => {
  const { app, queue, work } = setUp(t);
  const file = join(mkdtempSync(join(tmpdir(), "mortarmq-")), "token");
  t.after(() => rmSync(dirname(file), { recursive: true }));
  t.after(() => delete process.env.SHOP_PIN);
  t.after(() => delete process.env.SHOP_ROUND);
  const deploy = (version: number) => {
    process.env.SHOP_PIN = `pin${version}`;
    // The dates below contain this value by chance.
    process.env.SHOP_ROUND = "2";
    const now = new Date();
    writeFileSync(file, randomUUID());
    return z.object({
      pin: z.string().default(process.env.SHOP_PIN),
      header: z.string().default("Basic " + process.env.SHOP_PIN),
      login: z.string().default(`${process.env.SHOP_PIN}:${process.env.SHOP_ROUND}@db`),
      token: z.string().default(readFileSync(file, "utf8")),
      path: z.string().default(`monthly-reports/${now.toISOString()}`),
      stamp: z.string().default(`order-${now.getTime()}`),
      day: z.string().default(now.toLocaleDateString("en-US")),
      id: z.string().default(() => randomUUID()),
      currency: z.string().default(version === 1 ? "EUR" : "USD"),
      model: z.string().default(version === 1 ? "a-model-with-a-long-name" : "another"),
    });
  };
  const schema = { "~standard": deploy(1)["~standard"] };
  const seen: Record<string, string>[] = [];
  const task = app.task("order", { schema }, (args, job) => {
    seen.push(args);
    return job.waitForSignal("go");
  });
  work();
  const job = await task.publish({});
  await until(async () => (await job.info()).suspended);
  const stored = JSON.stringify(await lookUp(queue, job.id, "/steps"));
  const isStored = (name: string) => stored.includes(seen[0]![name]!);
  const recorded = ["path", "stamp", "day", "id", "currency", "model"];
  assert.deepEqual(Object.keys(seen[0]!).filter(isStored), recorded);

  schema["~standard"] = deploy(2)["~standard"];
  await job.signal("go");
  await job.result();
  const pin = process.env.SHOP_PIN;
  const current = { pin, header: `Basic ${pin}`, login: `${pin}:2@db` };
  assert.deepEqual(seen.at(-1), { ...seen[0], ...current, token: readFileSync(file, "utf8") });
});

test("a job that dies says so if its handler has tried to catch a step's own error", async (t) => {
  class CardDeclined extends Error {}
  const { app, count } = setUp(t);
  const charge = (job: Job) => job.step("charge", () => Promise.reject(new CardDeclined()));
  const careless = app.task("careless", { attempts: 1 }, (_, job) => charge(job));
  const catching = app.task("catching", { attempts: 1 }, (_, job) =>
    charge(job).catch((error) =>
      error instanceof CardDeclined ? "invoice" : Promise.reject(error),
    ),
  );
  app.testing();
  for (const task of [careless, catching]) await (await task.publish()).wait();
  const advice = 'a catch around the step "charge" gets StepFailed.*error.type === "CardDeclined"';
  assert.deepEqual([count(new RegExp(advice)), count(new RegExp(`catching: ${advice}`))], [1, 1]);
});

test("a low-level worker has the same safeguards", async (t) => {
  const [queue, reports] = [newQueue(), newQueue()];
  let stepName = "charge";
  const effects: unknown[] = [];
  workQueue(t, queue, async (job) => {
    await job.step(stepName, () => effects.push(stepName));
    try {
      await job.waitForSignal("go");
    } finally {
      effects.push(await reports.publish("the order has ended"));
    }
  });
  const job = await queue.publish({});
  await until(async () => (await job.info()).suspended);
  stepName = "pay";
  await job.signal("go");
  await until(async () => (await job.info()).held);
  assert.deepEqual(effects, ["charge"]);
});

test("a test runs many jobs without looking at all of them for each", async (t) => {
  const { app, queue } = setUp(t);
  app.queue(queue.name, { fair: true, order: "key" });
  const task = app.task("mail", {}, () => {});
  const recorder = app.testing();
  const count = 500;
  for (let n = 0; n < count; n++) await task.publish({}, { key: `${n % 50}`, unique: `${n}` });
  let reads = 0;
  for (const job of recorder.jobs) {
    let { state } = job;
    const get = () => {
      reads++;
      return state;
    };
    Object.defineProperty(job, "state", {
      get,
      set(next) {
        state = next;
      },
    });
  }
  await recorder.drain();
  assert.ok(reads < 100 * count, `${reads} reads`);
  assert.ok(recorder.jobs.every(({ state }) => state === "done"));
});
