// Topics and subscribers, with a real broker.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { App, Reject, type Job } from "mortarmq";
import { startBroker } from "mortarmq/testing";
import { z } from "zod";
import { command, pathOf } from "./command.js";
import { call, earliest, service, type Described } from "./events.js";
import { broker, newQueue, until, work } from "./helpers.js";

const sha256 = (text: string) => createHash("sha256").update(text).digest("hex");
const tailOf = ({ name }: { name: string }) => `/groups/${encodeURIComponent(name)}`;
const valueOf = ({ settings }: Described, wanted: string) =>
  settings.find(({ name }) => name === wanted)?.value;

test("each subscriber gets every event, next to tasks and through middleware", async (t) => {
  const { app, orders, name, warnings, start } = service();
  const seen: string[] = [];
  app.use({
    publish(published, next) {
      published.options.headers.tenant = published.task;
      return next();
    },
    run: (job, next) =>
      next().finally(() => seen.push(`${job.task} in ${job.queue} for ${job.headers.tenant}`)),
  });
  const mail = app.task("mail", { queue: `${name}-mail` }, () => {});
  const ids: string[] = [];
  const billing = orders.subscriber("billing", earliest, (_, job) => ids.push(job.eventId));
  orders.subscriber("notify", earliest, () => mail.publish());
  const id = await orders.publish({ id: 1 }, { headers: { "mortarmq-event-id": "copied" } });
  start(t);
  await until(async () => seen.length === 3 && (await billing.lag()) === 0);

  assert.match(id, /^[\da-f-]{36}$/);
  assert.deepEqual(ids, [id]);
  assert.deepEqual(seen.toSorted(), [
    `mail in ${name}-mail for mail`,
    `${name}/billing in ${name} for ${name}`,
    `${name}/notify in ${name} for ${name}`,
  ]);
  assert.equal((await call("GET", name)).kind, "log");
  const { items } = await call("GET", name, "/groups");
  assert.deepEqual(items.map(({ group }) => group).toSorted(), [
    `${name}/billing`,
    `${name}/notify`,
  ]);
  assert.deepEqual(warnings, []);
});

test("an ordered subscriber keeps the order of a key through retries", async (t) => {
  const { orders, name, start } = service();
  const seen: Record<string, number[]> = { a: [], b: [] };
  const options = { ...earliest, order: "key", backoff: 1 } as const;
  orders.subscriber("billing", options, async ({ id }, job) => {
    await sleep(id % 3);
    if (id % 7 === 0 && job.attempt === 1) throw new Error("not yet");
    seen[String(job.key)]!.push(id);
  });
  const ids = [...Array(30).keys()];
  await Promise.all(ids.flatMap((id) => ["a", "b"].map((key) => orders.publish({ id }, { key }))));
  start(t, { [name]: 8 });
  await until(() => seen.a!.length + seen.b!.length === 60);
  assert.deepEqual(seen, { a: ids, b: ids });
});

test("sync creates subscribers, and a deploy changes all but their order and start", async (t) => {
  const name = newQueue().name;
  const app = new App({ url: broker.url, name: "shop", defaults: { attempts: 9 } });
  const orders = app.topic(name, { retention: "7d" });
  for (const id of ["a", "b", "a"]) assert.equal(await orders.publish({ id: 1 }, { id }), id);
  const billing = orders.subscriber("billing", earliest);
  orders.subscriber("mail", { start: "latest", order: "key" });
  assert.deepEqual(await app.sync(), [
    `subscriber ${name}/billing: created, and will read 2 stored events`,
    `subscriber ${name}/mail: created, and will read 0 stored events`,
  ]);
  assert.deepEqual(await app.sync(), []);
  assert.equal(valueOf(await call("GET", name), "retention_ms"), 604_800_000);

  const next = service(name);
  next.orders.subscriber("mail", earliest, () => {});
  next.orders.subscriber("billing", { start: "latest", attempts: 0 }, () => {});
  await assert.rejects(
    next.start(t, { [`${name}/mail`]: 1 }).closed,
    /another order.*Rename.*discard/,
  );
  const worker = next.start(t, { [billing.name]: 1 });
  await until(async () => (await billing.lag()) === 0);
  await worker.close();
  await assert.rejects(next.app.sync(), /with another order/);
  assert.equal(valueOf(await call("GET", name, tailOf(billing)), "delivery_max_attempts"), 0);
  assert.equal(valueOf(await call("GET", name), "retention_ms"), 0);
});

test("only the app that has dropped a subscriber is warned of it", async () => {
  const before = service(undefined, { name: "shop" });
  const old = before.orders.subscriber("old", earliest);
  await before.app.sync();
  await before.orders.publish({ id: 1 });
  const other = service(before.name, { name: "other" });
  const unnamed = service(before.name, { name: undefined });
  const after = service(before.name, { name: "shop" });
  for (const { app } of [before, other, unnamed, after])
    await app.sync({ prune: app !== unnamed.app });
  assert.deepEqual([before.warnings, other.warnings, unnamed.warnings], [[], [], []]);
  assert.match(after.warnings.join(), /no longer declared.*groups delete q\d+\/old/);
  assert.equal(await old.lag(), 1);
});

test("sync warns of a subscriber that has lost events", async () => {
  const { app, orders, name, warnings } = service();
  const stopped = orders.subscriber("stopped", earliest);
  const warns = async (text: string) => {
    await app.sync();
    return warnings.splice(0).some((warning) => warning.includes(text));
  };
  await app.sync();
  await orders.publish({ id: 1 });
  await call("PATCH", name, "", { settings: { retention_ms: "1s" } });
  await call("PATCH", name, "", { settings: { retention_force: true } });
  await until(() => warns("has lost 1 events"));
  assert.equal(await stopped.lag(), 0);
});

test("sync warns of a topic that removes settled events, unless the app declares that", async () => {
  const { app, name, warnings } = service();
  const owner = new App({ url: broker.url, logger: { warn: (text) => warnings.push(text) } });
  owner.topic(name, { settings: { retention_settled: true } });
  await owner.sync();
  assert.equal(warnings.length, 0);
  await app.sync();
  assert.match(warnings.join(), /cannot be replayed.*retention_settled=0/);
});

test("dead events keep their id, and their retry reaches one subscriber", async (t) => {
  const { orders, start } = service();
  let isBroken = true;
  const billed: string[] = [];
  const mailed: number[] = [];
  const billing = orders.subscriber(
    "billing",
    { ...earliest, attempts: 2, backoff: 1 },
    (_, job) => {
      if (isBroken) throw new Error("no database");
      billed.push(job.eventId);
    },
  );
  const mail = orders.subscriber("mail", { ...earliest, rejectOn: RangeError }, ({ id }) => {
    if (mailed.push(id) === 1) throw new RangeError("no address");
  });
  for (const id of [1, 2, 3]) await orders.publish({ id }, { id: `e${id}`, key: "anna" });
  start(t);
  await until(async () => (await billing.dead()).length === 3 && (await mail.lag()) === 0);
  const dead = (await billing.dead()).toSorted((a, b) => a.id.localeCompare(b.id));
  assert.deepEqual([dead[0]!.id, dead[0]!.key, dead[0]!.value.json()], ["e1", "anna", { id: 1 }]);
  assert.match(dead[0]!.error, /no database/);

  isBroken = false;
  await assert.rejects(billing.purgeDead("e1" as never), /takes an event from dead/);
  assert.equal(await billing.purgeDead(dead[0]), 1);
  assert.equal(await billing.retryDead(dead[2]), 1);
  assert.equal(await billing.retryDead(), 1);
  await until(async () => billed.length === 2 && (await mail.lag()) === 0);
  assert.deepEqual(
    [billed, mailed],
    [
      ["e3", "e2"],
      [1, 2, 3],
    ],
  );
  assert.deepEqual(await billing.dead(), []);
  assert.equal(await mail.purgeDead(), 1);
});

test("a replay needs stopped workers, and keeps the ids of events", async (t) => {
  const { orders, start } = service();
  const seen: { id: string; published: Date }[] = [];
  const billing = orders.subscriber("billing", earliest, (_, { eventId, published }) => {
    seen.push({ id: eventId, published });
  });
  await orders.publish({ id: 1 });
  await sleep(5);
  await orders.publish({ id: 2 });
  const worker = start(t);
  await until(async () => seen.length === 2 && (await billing.lag()) === 0);
  // For a moment after an ack, the worker has no receive open.
  await until(() =>
    billing.replay(new Date()).then(
      () => false,
      (error) => /stop/.test(error.message),
    ),
  );
  await worker.close();
  await billing.replay(seen[1]!.published);
  assert.equal(await billing.lag(), 1);
  await billing.replay("earliest");
  start(t);
  await until(() => seen.length === 4);
  assert.deepEqual(seen.slice(2), seen.slice(0, 2));
});

test("an event that fails validation is dead, unless only its kind is unknown", async (t) => {
  const name = newQueue().name;
  const app = new App({ url: broker.url, name: "shop", logger: { warn() {}, info() {} } });
  const paid = z.object({ type: z.literal("paid"), total: z.number() });
  const orders = app.topic(name, {
    schema: z.discriminatedUnion("type", [paid, z.object({ type: z.literal("opened") })]),
  });
  const seen: unknown[] = [];
  const single = { ...earliest, attempts: 1 };
  const lenient = orders.subscriber("lenient", { ...single, ignoreUnknown: "type" }, (event) =>
    seen.push(event),
  );
  const strict = orders.subscriber("strict", single, () => {});
  await app.sync();
  await assert.rejects(orders.publish({ type: "paid" } as never), /refuses the JSON of its event/);
  const values = [
    { type: "paid", total: 5, more: 1 },
    { type: "new" },
    { type: "paid" },
    {},
    "x",
    Buffer.of(255),
  ];
  for (const value of values) await broker.client().queue(name).publish(value, { task: "other" });
  const worker = app.work(undefined, { signals: false });
  t.after(() => worker.close());
  await until(
    async () => (await lenient.dead()).length === 4 && (await strict.dead()).length === 4,
  );
  await until(async () => (await strict.lag()) === 1); // the new kind waits for a newer worker
  assert.deepEqual(seen, [{ type: "paid", total: 5 }]);
  assert.match((await lenient.dead())[0]!.error, /lenient refuses the event .*total/);
});

test("a subscriber of a recreated topic has its settings, and misses no event", async (t) => {
  const { app, orders, name, start } = service();
  const seen: number[] = [];
  const billing = orders.subscriber("billing", { start: "latest", order: "key" }, ({ id }) =>
    seen.push(id),
  );
  const task = app.task("t", { queue: `${name}-tasks` }, () => "ran");
  const worker = start(t);
  await until(() => worker.health().ready);
  await call("DELETE", name);
  assert.equal(await (await task.publish()).result(), "ran");
  await orders.publish({ id: 1 });
  await until(() => seen.length === 1);

  // Now the worker may never see that the topic is missing.
  await call("DELETE", name);
  await orders.publish({ id: 2 });
  await until(() => seen.length === 2);
  const group = await call("GET", name, tailOf(billing));
  assert.deepEqual([group.order, valueOf(group, "delivery_max_attempts")], ["key", 32]);
  assert.equal((await call("GET", name)).kind, "log");
});

test("a worker that may only consume waits for sync, and other calls name their permission", async (t) => {
  const dir = mkdtempSync(`${tmpdir()}/mortarmq-events-`);
  t.after(() => rmSync(dir, { recursive: true }));
  const rights = {
    worker: { consume: ">" },
    deploy: { create: ">", operate: ">", publish: ">" },
    stranger: { publish: ">" },
  };
  const users = Object.entries(rights).map(([name, own]) => ({
    name,
    digests: [sha256(name)],
    ...own,
  }));
  writeFileSync(`${dir}/users`, JSON.stringify({ users }), { mode: 0o600 });
  const own = await startBroker({ args: ["--users-file", `${dir}/users`] });
  const [consumer, deploy] = users.map(({ name }) =>
    service("orders", { url: own.url, token: name }),
  );
  const seen: number[] = [];
  const billing = consumer!.orders.subscriber("billing", earliest, ({ id }) => seen.push(id));
  deploy!.orders.subscriber("billing", earliest);
  consumer!.start(t);
  t.after(() => own.stop());
  await until(() => consumer!.warnings.join().includes("its topic does not exist"));
  await deploy!.orders.publish({ id: 1 });
  await until(() => consumer!.warnings.join().includes("run sync"));
  await deploy!.app.sync();
  await until(() => seen.length === 1);
  const stranger = service("orders", { url: own.url, token: "stranger" });
  stranger.orders.subscriber("billing", earliest, () => {});
  await assert.rejects(stranger.start(t).closed, { code: "NOT_PERMITTED" });
  assert.deepEqual(await billing.dead(), []);
  await assert.rejects(billing.retryDead(), /operate/);
  await assert.rejects(billing.replay("earliest"), /operate/);
});

test("an older broker gives a clear error", async (t) => {
  const server = createServer((request, response) => {
    const path = request.url!.split("?")[0]!;
    const refusal = { code: "0003", name: "MALFORMED_PAYLOAD", message: `unknown path "${path}"` };
    const isNew = path.includes("/declarations");
    response.writeHead(isNew ? 404 : 200).end(JSON.stringify(isNew ? refusal : { settings: [] }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().unref());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { app, orders, start } = service("orders", { url });
  orders.subscriber("billing", earliest, () => {});
  await assert.rejects(app.sync(), /too old.*upgrade it/);
  await assert.rejects(start(t).closed, /too old.*upgrade it/);
});

test("under a named group, a call of a workflow fails before its function runs", async (t) => {
  const app = new App({ url: broker.url, logger: { warn() {} } });
  const queue = newQueue().name;
  let runs = 0;
  const child = app.task("child", { queue }, () => runs++);
  const calls: Record<string, (job: Job) => unknown> = {
    step: (job) => job.step("mail", () => runs++),
    call: (job) => job.call("child", child, {}),
    wait: (job) => job.wait("a while", 1),
    status: (job) => job.setStatus("phase", 1),
    write: (job) => job.write("chunk"),
    restart: (job) => job.restart(),
  };
  const failing = [
    ...Object.entries(calls).map(([name, use]) => app.task(name, { queue }, (_, job) => use(job))),
    app.task("once", { queue, atMostOnce: true }, () => runs++),
  ];
  const harmless = app.task("harmless", { queue }, async (_, job) => {
    job.progress(1);
    await job.reportCost(1);
    job.uuid("id");
  });
  const worker = app.work(undefined, { group: `${queue}-g`, signals: false });
  t.after(() => worker.close());
  await until(() => worker.health().ready);
  for (const task of [...failing, harmless]) {
    const { id } = await task.publish();
    const {
      state,
      attempts,
      error = "",
    } = await app
      .getQueue(queue)
      .job(id, { group: `${queue}-g` })
      .wait();
    assert.equal(state, task === harmless ? "done" : "dead", task.name);
    if (task !== harmless)
      assert.match(`${attempts} ${error}`, /^1 .*needs a queue's default group/);
  }
  assert.equal(runs, 0);
});

test("a worker asks for an ordered group, and rejects an unordered one", async (t) => {
  const [ordered, plain] = [newQueue(), newQueue()];
  await ordered.create({ order: "key" });
  const seen: string[] = [];
  const ids = [...Array(12).keys()].map(String);
  await Promise.all(ids.map((id) => ordered.publish(id, { key: "anna" })));
  const handler = async (job: Job) => seen.push(await sleep(Number(job.text()) % 3, job.text()));
  const asking = work(t, ordered, handler, { group: "asking", order: "key", concurrency: 8 });
  await until(() => seen.length === ids.length);
  assert.deepEqual(seen, ids);

  const joining = work(t, ordered, () => {}, { group: "asking" });
  const ofPlain = work(t, plain, () => {}, { group: "of-plain" });
  await until(() => joining.worker.health().ready && ofPlain.worker.health().ready);
  const unordered = work(t, ordered, () => {}, { group: "unordered" });
  await until(() => unordered.worker.health().ready);
  assert.throws(() => work(t, ordered, () => {}, { order: "key" }), /order needs a group/);
  assert.deepEqual([asking.warnings, joining.warnings, ofPlain.warnings], [[], [], []]);
  const { worker } = work(t, plain, () => {}, { group: "of-plain", order: "key" });
  await assert.rejects(worker.closed, { code: "GROUP_EXISTS_MISMATCH" });
});

test("a queue purges the dead jobs of one group", async (t) => {
  const queue = newQueue();
  await queue.publish("x");
  const groups = [`${queue.name}-a`, `${queue.name}-b`];
  for (const group of groups) work(t, queue, () => Promise.reject(new Reject()), { group });
  await until(async () => (await queue.info()).deadLetters === 2);
  assert.equal(await queue.purgeDead({ group: groups[0] }), 1);
  assert.equal((await queue.info()).deadLetters, 1);
});

test("the worker command runs the selected subscribers, with their timeouts", async (t) => {
  const topic = newQueue();
  const run = async (...args: string[]) => {
    const started = command(t, topic, ...args);
    return { status: await started.exit, output: started.output };
  };
  const file = pathOf("./events-app.js");
  const app = new App({ url: broker.url });
  const orders = app.topic(topic.name);
  for (const does of ["crash", "wait"]) await orders.publish({ id: 1, does });
  assert.match((await run("sync", file)).output, /billing: created, and will read 2 stored events/);
  assert.equal((await run("check", file)).status, 0);
  assert.match((await run(file, "--queues", `${topic.name}/typo`)).output, /selects no subscriber/);

  const one = await run(file, "--queues", `${topic.name}/billing`, "--until-end");
  assert.equal(one.status, 0, one.output);
  assert.match(one.output, /(q\d+)\/billing of \1 got 1/);
  assert.doesNotMatch(one.output, /mail got/);

  // Both events are in the process that crashes, so each runs again without a failure.
  const all = await run(file, "--queues", `${topic.name}=2`, "--until-end");
  assert.equal(all.output.match(/mail got 1/g)?.length, 4, all.output);
  await orders.publish({ id: 2, does: "spin" });
  assert.equal((await run(file, "--until-end")).status, 0);
  const dead = await orders.subscriber("mail", earliest).dead();
  assert.deepEqual(
    dead.map(({ error }) => /timed out/.test(error)),
    [true],
  );
});

test("an event may be a string, a number or an array", async (t) => {
  const { app, name, start } = service();
  const schema = z.union([z.string(), z.number(), z.array(z.number())]);
  const typed = app.topic(`${name}-typed`, { schema });
  const untyped = app.topic<unknown>(`${name}-untyped`);
  const events = ["sku-1", "", 0, [1, 2]];
  const seen: unknown[][] = [[], []];
  typed.subscriber("s", { ...earliest, order: "key" }, (event) => seen[0]!.push(event));
  untyped.batchSubscriber("s", earliest, (all) => seen[1]!.push(...all.map((e) => e.value)));
  for (const event of events) await typed.publish(event, { key: "k" });
  await untyped.publishMany(events);
  start(t);
  await until(() => seen.flat().length === 8);
  assert.deepEqual(seen, [events, events]);

  await assert.rejects(typed.publish(true as never), /refuses the JSON of its event/);
  await assert.rejects(untyped.publish(new Date(NaN)), /Invalid Date would become null/);
  await assert.rejects(untyped.publish([new Date()]), /Date/);
  await app.topic(`${name}-times`, { schema: z.coerce.date() }).publish(new Date());
});

test("a subscriber's methods work while its worker starts", async (t) => {
  const { orders, start } = service();
  const subscriber = orders.subscriber("s", earliest, () => {});
  start(t);
  assert.equal(await subscriber.lag(), 0);
});

test("an event without a kind fails, unless it can have only one", async (t) => {
  const paid = z.object({ type: z.literal("paid").default("paid") });
  const refunded = z.object({ type: z.literal("refunded").default("refunded"), cents: z.number() });
  const { app, name, start } = service();
  const topic = `${name}-payments`;
  const seen: string[] = [];
  const subscriber = app
    .topic(topic, { schema: z.union([paid, refunded]) })
    .subscriber("parcels", { ...earliest, schema: paid, attempts: 1 }, (_, job) => {
      seen.push(job.text());
    });
  await call("PUT", topic, "", {});
  for (const event of [{ cents: 5 }, {}]) await call("POST", topic, "/messages", event);
  start(t);
  await until(async () => (await subscriber.lag()) === 0);
  assert.deepEqual(seen, ["{}"]);
});
