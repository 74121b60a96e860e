import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { text as textOf } from "node:stream/consumers";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  App,
  Reject,
  StepFailed,
  Suspended,
  type Ended,
  type AppOptions,
  type Job,
} from "mortarmq";
import { z } from "zod";
import { broker, newQueue, script, until } from "./helpers.js";

const numbers = (length: number) => Array.from({ length }, (_, n) => ({ n }));

/**
 * Returns an app with a worker, or with a recorder. Its task `double` fails for the numbers in
 * `broken`.
 */
function setUp(
  t: TestContext,
  isRecorded: boolean,
  { url = broker.url, ...flags }: AppOptions = {},
) {
  const warnings: string[] = [];
  const app = new App({ url, ...flags });
  const recorder = isRecorded ? app.testing() : undefined;
  const options = { queue: newQueue().name, attempts: 1, backoff: 1 };
  const broken = new Set<number>();
  const doubled: number[] = [];
  const double = app.task("double", options, ({ n }: { n: number }) => {
    if (broken.has(n)) throw new Error(`no double of ${n}`);
    doubled.push(n);
    return 2 * n;
  });
  const worker = app.work(undefined, {
    signals: false,
    logger: { warn: (text) => text.includes("event loop") || warnings.push(text) },
  });
  t.after(() => worker.close({ grace: 0 }));
  let tasks = 0;
  async function start<R>(handler: (job: Job) => Promise<R>, attempts = 1) {
    const task = app.task(`flow${++tasks}`, { ...options, attempts }, (_, job) => handler(job));
    const handle = await task.publish();
    return Object.assign(handle, {
      suspension: () =>
        recorder?.drain({ skipWaits: false }) ?? until(async () => (await handle.info()).suspended),
    });
  }
  return { app, options, recorder, warnings, double, doubled, broken, start };
}

// The recorder must behave as a broker does, so both pass the same tests.
for (const isRecorded of [true, false]) {
  describe(
    isRecorded ? "workflows in a recorder" : "workflows on a broker",
    { timeout: 600_000 },
    () => {
      test("branches go on in the same order in every run", async (t) => {
        const { start } = setUp(t, isRecorded);
        const runs: string[][] = [];
        const handle = await start(async (job) => {
          const order: string[] = [];
          runs.push(order);
          const wrapped = async () => job.step("wrapped", () => "wrapped");
          const steps = [wrapped(), job.step("direct", () => "direct")];
          await Promise.all(steps.map(async (step) => order.push(await step)));
          await job.waitForSignal("go");
        });
        await handle.suspension();
        await handle.signal("go");
        await handle.result();
        assert.ok(runs.length > 1);
        assert.equal(new Set(runs.map(([first]) => first)).size, 1);
      });

      test("a publish that is in flight when another branch ends the run is sent once", async (t) => {
        const { app, options, start, double } = setUp(t, isRecorded);
        const sent: number[] = [];
        const mail = app.task("mail", options, (_: { n: number }) => {});
        const topic = app.topic<{ n: number }>(newQueue().name);
        app.use({
          async publish({ task, args }, next) {
            if (task !== "mail" && task !== topic.name) return next();
            sent.push((args as { n: number }).n);
            await sleep(30);
            return next();
          },
        });
        const send = async (n: number) => {
          await mail.publish({ n: 2 * n });
          await topic.publish({ n: 2 * n + 1 });
        };
        const after = (call: (n: number) => Promise<unknown>) =>
          Promise.all([0, 1, 2].map((n) => call(n).then(() => send(n))));
        const beside = (call: () => Promise<unknown>) =>
          Promise.all([send(0), call(), send(1).then(() => send(2))]);
        let tries = 0;
        const flows: Record<string, (job: Job) => Promise<unknown>> = {
          children: (job) => after((n) => job.call(`child-${n}`, double, { n })),
          waits: (job) => after((n) => job.wait(`wait-${n}`, 100 + 250 * n)),
          steps: (job) => after((n) => job.step(`step-${n}`, () => sleep(10 * n))),
          firstWait: (job) => beside(() => job.wait("wait", 300)),
          firstStep: (job) => beside(() => job.step("step", () => {})),
          failure: (job) => beside(() => job.step("step", () => assert.ok(tries++))),
        };
        const got: Record<string, number[]> = {};
        for (const [name, flow] of Object.entries(flows)) {
          await (await start(async (job) => void (await flow(job)), 2)).result();
          got[name] = sent.splice(0).toSorted();
        }
        assert.deepEqual(
          got,
          Object.fromEntries(Object.keys(flows).map((name) => [name, [0, 1, 2, 3, 4, 5]])),
        );
      });

      test("a branch that is in a query when another one ends the run sends once", async (t) => {
        const { app, options, start, double } = setUp(t, isRecorded);
        const mail = app.task("mail", options, (_: object) => {});
        let tries = 0;
        const notify = async (ids: Set<string>) => {
          await sleep(300);
          ids.add((await mail.publish({})).id);
        };
        const calls: Record<string, (job: Job) => Promise<unknown>> = {
          child: (job) => job.call("child", double, { n: 1 }),
          wait: (job) => job.wait("wait", 100),
          step: (job) => job.step("step", () => {}),
          failure: (job) => job.step("step", () => assert.ok(tries++)),
          nested: (job) => Promise.allSettled([job.wait("a", 100), job.wait("b", 100)]),
        };
        for (const [name, call] of Object.entries(calls)) {
          const ids = new Set<string>();
          await (
            await start(async (job) => void (await Promise.all([call(job), notify(ids)])), 2)
          ).result();
          assert.equal(ids.size, 1, name);
        }
      });

      test("a slow finally block of a suspended branch sends nothing", async (t) => {
        const { app, options, start } = setUp(t, isRecorded);
        const mail = app.task("mail", options, (_: { name: string }) => {});
        const sent: string[] = [];
        const branch = async (job: Job, name: string, millis: number) => {
          try {
            await job.waitForSignal(name);
          } finally {
            await sleep(millis);
            await mail.publish({ name });
            sent.push(name);
          }
        };
        const flow = (job: Job) => Promise.all([branch(job, "a", 1), branch(job, "b", 50)]);
        const handle = await start(async (job) => void (await flow(job)));
        await handle.suspension();
        await sleep(200);
        assert.deepEqual(sent, []);
      });

      test("a wait does not stall the branch that leads to its signal", async (t) => {
        const { start } = setUp(t, isRecorded);
        let requests = 0;
        const request = async (job: Job) => {
          await sleep(100);
          await job.step("request", () => requests++);
        };
        const handle = await start(
          async (job) => (await Promise.all([job.waitForSignal("approval"), request(job)]))[0],
        );
        await handle.suspension();
        assert.equal(requests, 1);
        await handle.signal("approval", "yes");
        assert.equal(await handle.result(), "yes");
      });

      test("a signal that is in flight when another branch waits is sent once", async (t) => {
        const { start } = setUp(t, isRecorded);
        const receiver = await start(async (job) => {
          const got = [];
          for (let n; (n = await job.waitForSignal("n")) !== "end";) got.push(n);
          return got;
        });
        const branch = async (job: Job, n: number) => {
          await job.wait(`wait-${n}`, 100 + 250 * n);
          for (const each of [0, 1, 2]) await receiver.signal("n", 3 * n + each);
        };
        const flow = async (job: Job) => void (await Promise.all([branch(job, 0), branch(job, 1)]));
        await (await start(flow)).result();
        await receiver.signal("n", "end");
        assert.deepEqual((await receiver.result()).toSorted(), [0, 1, 2, 3, 4, 5]);
      });

      test("a first chunk is refused between the answers of one batch", async (t) => {
        const { start } = setUp(t, isRecorded);
        const handle = await start((job) =>
          Promise.all(["a", "b"].map(async (name) => job.write(await job.step(name, () => name)))),
        );
        await assert.rejects(handle.result(), /write it inside a step/);
        const joined = await start(async (job) =>
          job.write(await Promise.all(["a", "b"].map((name) => job.step(name, () => name)))),
        );
        await joined.result();
      });

      test("a replay gets the same answers, and a suspension is no error", async (t) => {
        const { app, start, double, warnings } = setUp(t, isRecorded);
        const seen = new Set<string>();
        app.use({
          publish: (call, next) => ((call.options.headers.tenant = "anna"), next()),
          run: (job, next) =>
            next().then(
              (value) => (seen.add(`${job.task} ${job.headers.tenant} ${job.suspended}`), value),
              () => seen.add("error"),
            ),
        });
        const keys: string[] = [];
        const flow = await start(async (job) => {
          const paid: { at: string; id: number | bigint } = await job.step(
            "charge",
            ({ key }) => (keys.push(key), { at: new Date(0).toISOString(), id: 2n ** 60n + 1n }),
          );
          const all: number[] = await (await job.map("all", double, numbers(3))).toArray();
          const none = await job.map("none", double, []);
          const one: number = await job.call("one", double, { n: 21 });
          await job.wait("rest", 1);
          const late = await job.waitForSignal("late", { timeout: 1 });
          const { by } = await job.waitForSignal("delivered", {
            schema: z.object({ by: z.string() }),
          });
          return [
            paid.at.slice(0, 4),
            paid.id,
            all,
            none.length,
            one,
            late === undefined,
            by,
            await job.waitForSignal("delivered", { step: "again" }),
          ];
        });
        for (const isNew of [true, false]) {
          assert.equal(await flow.signal("delivered", { by: "door" }, { id: "a" }), isNew);
        }
        await flow.signal("delivered");
        assert.deepEqual(await flow.result(), [
          "1970",
          2n ** 60n + 1n,
          [0, 2, 4],
          0,
          42,
          true,
          "door",
          true,
        ]);
        assert.deepEqual(keys, [`${flow.id}:charge`]);
        assert.deepEqual([...seen], ["flow1 anna true", "double anna false", "flow1 anna false"]);
        assert.deepEqual(warnings, []);
        await assert.rejects(flow.signal("delivered"), { reason: "job_ended" });
      });

      test("a swallowed suspension runs no step and ends no job", async (t) => {
        const { start } = setUp(t, isRecorded);
        const events: unknown[] = [];
        const flow = await start(async (job) => {
          const answer = await job
            .waitForSignal("go")
            .catch((error) => events.push(error instanceof Suspended));
          await job.step("ship", () => events.push("shipped")).catch(() => {});
          return answer;
        });
        await flow.suspension();
        assert.equal((await flow.info()).waitsFor?.name, "go");
        await flow.signal("go", "yes");
        assert.equal(await flow.result(), "yes");
        assert.deepEqual(events, [true, "shipped"]);
      });

      test("the handler's own promises may wait side by side", async (t) => {
        const { start, double, warnings } = setUp(t, isRecorded);
        const flow = await start(async (job) => {
          const plusOne = async (n: number) => 1 + (await job.call(`call ${n}`, double, { n }));
          const a = plusOne(1);
          const b = plusOne(2);
          const wrapped = plusOne(3).catch((cause) =>
            Promise.reject(new Error("wrapped", { cause })),
          );
          return [await a, await b, await wrapped];
        });
        assert.deepEqual([await flow.result(), warnings], [[3, 5, 7], []]);
      });

      test("a loop that catches everything gives up its slot", async (t) => {
        const { start, double } = setUp(t, isRecorded);
        const flow = await start(async (job) => {
          for (;;) if (await job.call("one", double, { n: 1 }).catch(() => false)) return "left";
        });
        assert.equal(await flow.result(), "left");
      });

      test("neither a wait nor a failure repeats a step that runs beside it", async (t) => {
        const { start, double } = setUp(t, isRecorded);
        const runs = { a: 0, b: 0, flaky: 0 };
        const flow = await start(async (job) => {
          const [first, second] = [
            job.call("first", double, { n: 1 }),
            job.call("second", double, { n: 2 }),
          ];
          await Promise.all([first, job.step("a", () => sleep(50, runs.a++))]);
          await Promise.all([
            job.step("flaky", () => assert.ok(runs.flaky++)),
            job.step("b", () => sleep(50, runs.b++)),
          ]);
          return (await first) + (await second);
        }, 2);
        assert.equal(await flow.result(), 6);
        assert.deepEqual(runs, { a: 1, b: 1, flaky: 2 });
      });

      test("a cancel goes down the tree", async (t) => {
        const { app, options, start } = setUp(t, isRecorded);
        let child = "";
        const sleeper = app.task(
          "sleeper",
          options,
          (_, job) => ((child = job.id), job.wait("long", "300d")),
        );
        const flow = await start((job) => job.call("child", sleeper, {}));
        await flow.suspension();
        await until(() => child);
        assert.equal((await sleeper.job(child).info()).parent?.job, flow.id);
        await flow.cancel();
        assert.equal((await sleeper.job(child).wait()).state, "cancelled");
      });

      test("a step sees its own attempts, and its handler only the last failure", async (t) => {
        class CardDeclined extends Error {}
        const seen: unknown[] = [];
        const flow = await setUp(t, isRecorded).start((job) =>
          job
            .options({ attempts: 2 })
            .step("charge", () => {
              seen.push([job.failures, job.maxAttempts, job.isLastAttempt]);
              throw new CardDeclined("no funds");
            })
            .catch((error) => {
              seen.push(error instanceof Suspended);
              return (
                error instanceof StepFailed && [error.step, error.type, error.message, !error.cause]
              );
            }),
        );
        assert.deepEqual(await flow.result(), ["charge", "CardDeclined", "no funds", true]);
        // A test replays the workflow once more at its end.
        assert.deepEqual(seen.slice(0, 4), [[0, 2, false], true, [1, 2, true], false]);
      });

      test("a failed step has the type of its own subclass of Reject", async (t) => {
        class TokenExpired extends Reject {}
        const flow = await setUp(t, isRecorded).start(async (job) => {
          const typeOf = (name: string, thrown: Error) =>
            job
              .options()
              .step(name, () => Promise.reject(thrown))
              .catch((error: StepFailed) => error.type);
          return [await typeOf("own", new TokenExpired()), await typeOf("plain", new Reject())];
        });
        assert.deepEqual(await flow.result(), ["TokenExpired", "Reject"]);
      });

      test("a child's traceback from Python is named by its exception", async (t) => {
        const { app, options, start } = setUp(t, isRecorded);
        const stack = 'Traceback:\n  File "a.py", line 1\n    get()\nHTTPError: 401\nSee the RFC';
        const child = app.task("python", options, () => {
          throw Object.assign(new Error("401"), { stack });
        });
        const flow = await start((job) => job.call("get", child, {}));
        await assert.rejects(flow.result(), /is dead: HTTPError: 401/);
      });

      test("a caught failure does not excuse a call that is not awaited", async (t) => {
        const flow = await setUp(t, isRecorded).start(async (job) => {
          await job
            .options()
            .step("ship", () => assert.fail())
            .catch(() => void job.restart());
        });
        await assert.rejects(flow.result(), /without awaiting "restart"/);
      });

      test("the winner has the type that its name says", async (t) => {
        const { start, double } = setUp(t, isRecorded);
        const flow = await start(async (job): Promise<number> => {
          const child = await job.start("twice", double, { n: 2 });
          const won = await job.first("answer", [
            child,
            "stop",
            { signal: "say", schema: z.string() },
          ]);
          if (won.name === "stop") return 0;
          return won.name === "say" ? won.value.length : won.value;
        });
        assert.equal(await flow.result(), 4);
        // @ts-expect-error
        const hasty = await start((job) => job.first("answer", [job.start("a", double, { n: 1 })]));
        await assert.rejects(hasty.result(), /await job.start/);
      });

      test("a restart and a hook get their arguments through the schema", async (t) => {
        const { app, options, double } = setUp(t, isRecorded);
        let ended: Ended<{ day: Date }> | undefined;
        const onDead = app.task(
          "report",
          options,
          (given: Ended<{ day: Date }>) => void (ended = given),
        );
        const schema = z.object({ day: z.coerce.date<Date>() });
        const plan = app.task("plan", { ...options, schema, onDead }, ({ day }, job) =>
          day.getTime() === 0
            ? job.restart({ day: new Date(1) })
            : // @ts-expect-error
              job.restart({ day: "never" }),
        );
        await (await plan.publish({ day: new Date(0) })).wait();
        await until(() => ended);
        assert.deepEqual(ended!.arguments, { day: new Date(1) });
        assert.match(ended!.error, /plan refuses the JSON of its arguments: day/);
        // @ts-expect-error
        app.task("wrong", { onDead: double });
      });

      test("a status is stored from inside a step, and without an await", async (t) => {
        const flow = await setUp(t, isRecorded).start(async (job) => {
          await job.setStatus("stage", "new");
          await job.step("pack", () => job.setStatus("stage", "packing"));
          await job.wait("pause", 1);
          for (const n of [1, 2n ** 60n]) void job.setStatus("count", n);
        });
        await flow.result();
        assert.deepEqual(
          [await flow.status("stage"), await flow.status("count")],
          ["packing", 2n ** 60n],
        );
      });

      test("the compiler and the run refuse a wrong child", async (t) => {
        const { start, double } = setUp(t, isRecorded);
        const mistakes: [RegExp, (job: Job) => Promise<unknown>][] = [
          // @ts-expect-error
          [/no option "unique"/, (job) => job.call("a", double, { n: 1 }, { unique: "u" })],
          // @ts-expect-error
          [/must be a JSON object/, (job) => job.map("a", double, [1])],
        ];
        for (const [error, handler] of mistakes) {
          await assert.rejects((await start(handler)).result(), error);
        }
      });
    },
  );
}

/**
 * Returns the address of a proxy. `meddle` returns the answer to a request, or undefined to lose
 * it.
 */
async function meddler(
  t: TestContext,
  meddle: (
    action: string,
    body: string,
    forward: (body: string) => Promise<Response>,
  ) => Promise<Response | undefined>,
) {
  const server = http.createServer(async (request, response) => {
    const gone = new AbortController();
    response.on("close", () => gone.abort());
    const abilities = request.headers["mortarmq-workflows"];
    const forward = (body: string) =>
      fetch(broker.url + request.url, {
        method: request.method,
        ...(abilities && { headers: { "mortarmq-workflows": String(abilities) } }),
        ...(body && { body }),
        signal: gone.signal,
      });
    try {
      const answer = await meddle(request.url!.split("/").at(-1)!, await textOf(request), forward);
      if (answer) response.writeHead(answer.status).end(await answer.text());
      else response.destroy();
    } catch {
      response.destroy(); // the caller has given up
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.unref());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const refusal = (status: number, name: string) =>
  new Response(JSON.stringify({ code: "0000", name, message: "refused" }), { status });

test("a proxy that refuses a save for its size rejects the job, and repeats no step", async (t) => {
  const url = await meddler(t, async (_, body, forward) =>
    body.length > 100_000 ? new Response("too large", { status: 413 }) : forward(body),
  );
  let runs = 0;
  const { start } = setUp(t, false, { url });
  const flow = await start((job) => job.step("report", () => String(++runs).repeat(200_000)), 3);
  assert.deepEqual([(await flow.wait()).reason, runs], ["rejected", 1]);
});

for (const states of [["done", "living"], ["done", "dead"], ["done"]]) {
  test(`a run ends if a promotion has left its children ${states.join(" and ")}`, async (t) => {
    const pages = [{ items: states.map((state, index) => ({ index, state, result: "7" })) }];
    const url = await meddler(t, async (action, body, forward) =>
      action.startsWith("children") && pages[0] ? Response.json(pages.pop()) : forward(body),
    );
    const seen: unknown[] = [];
    const { start, double } = setUp(t, false, { url });
    const flow = await start(async (job) => {
      const results = await job.map("parts", double, [{ n: 1 }, { n: 2 }]);
      for await (const result of results) seen.push(result);
    });
    await flow.result();
    assert.deepEqual([seen, pages], [[2, 4], []]);
  });
}

test("a lack of room, a lost answer and an overtaken suspension repeat nothing", async (t) => {
  const counts: Record<string, number> = { save: 0, spawn: 0, wait: 0, extend: 0 };
  const url = await meddler(t, async (action, body, forward) => {
    const nth = ++counts[action]!;
    if (nth === 1 && action !== "extend") return refusal(409, "QUOTA_EXCEEDED");
    const answer = await forward(body);
    if (action === "wait" && nth === 2) {
      const renewals = counts.extend!;
      await until(() => counts.extend! > renewals);
      await sleep(200);
    }
    return nth === 2 && (action === "save" || action === "spawn") ? undefined : answer;
  });
  const { start, double, doubled, warnings } = setUp(t, false, { url });
  let n = 0;
  const flow = await start(async (job) =>
    job.call("one", double, { n: await job.step("count", () => ++n) }),
  );
  assert.equal(await flow.result(), 2);
  assert.deepEqual([n, doubled, warnings], [1, [1], []]);
});

test("a handler that passes Suspended on takes a lasting lack of room for no failure", async (t) => {
  const now = performance.now.bind(performance);
  let skipped = 0;
  t.mock.method(performance, "now", () => now() + skipped);
  const url = await meddler(t, async (action, body, forward) => {
    if (action !== "save") return forward(body);
    skipped = 10_000;
    return refusal(409, "QUOTA_EXCEEDED");
  });
  const { start, warnings } = setUp(t, false, { url });
  let caught: unknown;
  await start((job) => job.step("one", () => 1).catch((error: unknown) => void (caught = error)));
  await until(() => warnings.some((warning) => warning.includes("waits for room")));
  assert.ok(caught instanceof Suspended);
});

test("children of half a request are compared with the list too", async (t) => {
  let cuts = false;
  let mark = "";
  // A failover leaves two children beyond the last mark.
  const url = await meddler(t, async (action, body, forward) => {
    if (action === "steps") {
      return new Response((await (await forward(body)).text()).replace('"marked":2', '"marked":0'));
    }
    if (action !== "spawn" || !cuts) return forward(body);
    const spawn = JSON.parse(body);
    if (!spawn.seal) {
      mark = spawn.mark;
      return forward(body);
    }
    cuts = false;
    await forward(JSON.stringify({ ...spawn, items: spawn.items.slice(0, 2), mark, seal: false }));
    return refusal(400, "MALFORMED_PAYLOAD");
  });
  const { start, double, doubled } = setUp(t, false, { url });
  const startWith = (later: { n: number }[]) => (
    (cuts = true),
    start(async (job) => (await job.map("all", double, cuts ? numbers(4) : later)).toArray(), 2)
  );
  assert.deepEqual(await (await startWith(numbers(4))).result(), [0, 2, 4, 6]);
  assert.equal(doubled.length, 4);
  await assert.rejects(
    (await startWith(numbers(5).slice(1))).result(),
    /have changed since an earlier run started 2 /,
  );
});

test("a checked replay does not read the results of earlier calls again", async (t) => {
  let reads = 0;
  const url = await meddler(t, async (action, body, forward) => {
    if (action.startsWith("children")) reads++;
    return forward(body);
  });
  const { start, double } = setUp(t, false, { url });
  const agent = await start(async (job) => {
    const results = [];
    for (const n of [1, 2, 3]) {
      results.push(await job.call(`turn-${n}`, double, { n }));
      await job.wait(`rest-${n}`, "50ms");
    }
    return results;
  });
  assert.deepEqual(await agent.result(), [2, 4, 6]);
  assert.equal(reads, 3);
});

test("a result that is withheld is not taken for null", async (t) => {
  const withheld = { items: [{ index: 0, state: "done", result_withheld: true }] };
  const url = await meddler(t, async (action, body, forward) =>
    action.startsWith("children") ? Response.json(withheld) : forward(body),
  );
  const { start, double } = setUp(t, false, { url });
  await assert.rejects(
    (await start((job) => job.call("one", double, { n: 1 }))).result(),
    /may not read the results/,
  );
});

test("each call in place has its own idempotency keys", async () => {
  const task = new App().task("pay", {}, (_, job) => job.step("charge", ({ key }) => key));
  assert.notEqual(await task.run(), await task.run());
});

test("a recorder skips waits in the order of their ends", async (t) => {
  const { start, recorder } = setUp(t, true);
  let woken = 0;
  for (const days of ["30d", "2d"]) {
    await start((job) => job.wait("rest", days).then(() => job.step("rank", () => ++woken)));
  }
  await start((job) => job.waitForSignal("never"));
  await recorder!.drain();
  assert.deepEqual(
    recorder!.jobs.map(({ state, steps, attempts }) => [state, steps, attempts]),
    [
      ["done", { rank: 2 }, 1],
      ["done", { rank: 1 }, 1],
      ["suspended", {}, 1],
    ],
  );
});

test("after a suspension, any other unhandled rejection still ends the process", async (t) => {
  const run = script(
    t,
    newQueue(),
    `
    queue.work(async (job) => {
      const wait = async (name) => job.wait(name, 300);
      const a = wait("a"), b = wait("b");
      await a;
      await b;
    });
    await (await queue.publish("")).result();
    Promise.reject(new Error("stray"));`,
  );
  assert.equal(await run.exit, 1);
  assert.match(run.output, /Error: stray/);
});

test("a step that the handler has left behind is rejected", async () => {
  const app = new App();
  app.testing();
  let late!: () => Promise<unknown>;
  const task = app.task("t", {}, async (_, job) => {
    await job.step("first", () => {});
    late = () => job.step("late", () => {});
  });
  await (await task.publish()).result();
  await assert.rejects(late(), /has ended/);
});

test("the first handle follows a retry, and a dead job that is left alone is reported", async (t) => {
  const { app, options, double, broken, start } = setUp(t, false);
  const warn = t.mock.method(process, "emitWarning", () => {});
  const lastWarning = () => String(warn.mock.calls.at(-1)?.arguments[0]);
  const queue = app.client.queue(options.queue);
  broken.add(1);
  const plain = await double.publish({ n: 1 });
  await plain.wait();
  assert.equal((await plain.cancel()).state, "dead");
  assert.match(lastWarning(), /mortarmq dlq purge/);
  assert.equal(await queue.cancelJobs({ state: "dead" }), 0);
  assert.match(lastWarning(), /refused 1 of the jobs/);

  const handle = await start(async (job) => {
    await job.call("one", double, { n: 1 });
    await job.waitForSignal("never");
  });
  await handle.wait();
  assert.equal(await queue.retryJobs({ state: "dead", task: "flow1", skipFailed: true }), 1);
  const current = queue.job((await handle.info()).current!);
  await until(async () => (await current.info()).waitsFor?.name === "never");
  const { id, state } = await handle.cancel();
  assert.deepEqual([id, state], [current.id, "cancelled"]);
});
