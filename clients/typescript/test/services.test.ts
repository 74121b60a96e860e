// Events between several services, versions and publishers, with a real broker.
import assert from "node:assert/strict";
import { test } from "node:test";
import { App } from "mortarmq";
import * as v from "valibot";
import { z } from "zod";
import { command, pathOf } from "./command.js";
import { call, earliest, service } from "./events.js";
import { broker, freeAddress, newQueue, until } from "./helpers.js";

const latest = { start: "latest" } as const;
const paid = z.object({ type: z.literal("paid"), total: z.number() });
const refunded = z.object({ type: z.literal("refunded") });
const payment = z.discriminatedUnion("type", [paid, refunded]);

const ownersOf = async (topic: string) =>
  Object.values((await call("GET", topic)).attributes ?? {});
const raw = (topic: string, value: unknown) => broker.client().queue(topic).publish(value);

test("a worker records its app for each subscriber, and fails at another owner", async (t) => {
  const billing = service(undefined, { name: "billing" });
  const mail = service(billing.name, { name: "mail" });
  for (const name of ["on_order", "b", "c"]) billing.orders.subscriber(name, earliest, () => {});
  mail.orders.subscriber("on_order", earliest, () => {});
  const worker = billing.start(t);
  await until(() => worker.health().ready);
  await assert.rejects(mail.start(t).closed, /"billing".*former names.*sharedWith/);
  assert.deepEqual(await ownersOf(billing.name), ["billing", "billing", "billing"]);
  assert.deepEqual(billing.warnings, []);
});

test("the owner of a deleted subscriber is forgotten", async () => {
  const old = service(undefined, { name: "old" });
  const next = service(old.name, { name: "next" });
  old.orders.subscriber("s", earliest);
  await old.app.sync();
  await call("DELETE", old.name, `/groups/${old.name}%2Fs`);
  await next.app.sync();
  assert.deepEqual(await ownersOf(old.name), []);
  next.orders.subscriber("s", earliest);
  await next.app.sync();
  assert.deepEqual([await ownersOf(old.name), next.warnings], [["next"], []]);
});

test("a renamed app still finds its old subscribers and schedules", async () => {
  const before = service(undefined, { name: "shop" });
  const queue = `${before.name}-tasks`;
  before.orders.subscriber("old", earliest);
  before.app.task("report", { queue, every: "300d" }, () => {});
  await before.app.sync();
  const after = service(before.name, { name: "store", formerNames: ["shop"] });
  after.app.queue(queue);
  assert.match((await after.app.sync({ prune: true })).join(), /removed the schedule report/);
  assert.match(after.warnings.join(), /old: it is no longer declared/);
  assert.throws(() => new App({ formerNames: ["shop"] }), /needs an app with a name/);
});

test("a start hook's concurrent publishes reach the subscribers of its worker, in order", async (t) => {
  const { app, orders, name, start } = service();
  const seen: number[] = [];
  const cache = orders.subscriber("cache", latest, ({ id }) => seen.push(id));
  orders.subscriber("elsewhere", latest, () => {});
  app.onStart(() => Promise.all([1, 2, 3].map((id) => orders.publish({ id }))));
  start(t, { [cache.name]: 1 });
  await until(() => seen.length === 3);
  assert.deepEqual(seen, [1, 2, 3]);
  assert.equal((await call("GET", name, "/groups")).items.length, 1);
});

test("so do those of a start hook under the worker command", async (t) => {
  const run = command(t, newQueue(), pathOf("./services-app.js"), "--until-end");
  assert.equal(await run.exit, 0, run.output);
  assert.match(run.output, /got paid/);
  assert.match(run.output, /skips events of the kind "disputed"/);
});

test("a first publish reports its own error if the groups cannot be created", async (t) => {
  const { orders, start } = service("o", { url: `http://${await freeAddress()}`, timeout: 100 });
  orders.subscriber("cache", latest, () => {});
  start(t);
  await assert.rejects(orders.publish({ id: 1 }), { code: "UNREACHABLE" });
});

test("a subscriber's own schema skips the other kinds, and logs at most 100 unknown ones", async (t) => {
  const { app, infos, warnings, start } = service();
  const payments = app.topic(newQueue().name, { schema: payment.nullable() });
  const totals: number[] = [];
  const options = { ...earliest, schema: paid, ignoreUnknown: "type" };
  const shipping = payments.subscriber("shipping", options, ({ total }) => totals.push(total));
  for (const event of [{ type: "refunded" }, null, { type: "paid", total: 5 }] as const) {
    await payments.publish(event);
  }
  const kinds = Array.from({ length: 110 }, (_, i) => `${i}\n${"x".repeat(200)}`);
  await Promise.all(kinds.map((type) => raw(payments.name, { type })));
  start(t, { [shipping.name]: 50 });
  await until(async () => totals.length > 0 && (await shipping.lag()) === 0);
  const lines = infos.filter((line) => line.includes("kind"));
  assert.deepEqual([totals, lines.length, warnings], [[5], 100, []]);
  assert.match(lines[0]!, /kind "\d+\\nx{96,98}",/);
  assert.match(lines[99]!, /no kind is logged/);
});

test("a narrower type must be declared, and needs a field that tells the kinds apart", () => {
  const { app } = service();
  const payments = app.topic("payments", { schema: payment });
  // @ts-expect-error -- The handler would also get the refunds.
  payments.subscriber("a", earliest, (event: z.infer<typeof paid>) => event);
  payments.subscriber("b", { ...earliest, schema: paid });
  assert.throws(
    () => payments.subscriber("c", { ...earliest, schema: z.object({}), ignoreUnknown: "type" }),
    /ignoreUnknown needs a schema that lists the kinds/,
  );
  payments.subscriber("d", { ...earliest, schema: z.object({}) });
  const members = ["paid", "refunded"].map((kind) => v.object({ type: v.literal(kind) }));
  const other = app.topic("other", { schema: v.variant("type", members) });
  other.subscriber("e", { ...earliest, schema: members[0]! });
  other.subscriber("f", { ...earliest, schema: members[0]!, ignoreUnknown: "type" });
  const plain = z.object({ total: z.number() });
  const unmarked = app.topic("unmarked", { schema: z.union([plain, refunded]) });
  assert.throws(() => unmarked.subscriber("g", { ...earliest, schema: plain }), /no field tells/);
});

test("two subscribers each start their task once, by the recipe", async (t) => {
  const { app, orders, name, start } = service();
  const ran: string[] = [];
  const subscribers = ["invoice", "ship"].map((purpose) => {
    const task = app.task(purpose, { queue: `${name}-tasks` }, () => ran.push(purpose));
    return orders.subscriber(purpose, earliest, async (_, job) => {
      for (let i = 0; i < 2; i++) await task.publish({}, { id: `${purpose}-${job.eventId}` });
    });
  });
  start(t);
  await orders.publish({ id: 1 });
  for (const subscriber of subscribers) await until(async () => (await subscriber.lag()) === 0);
  await until(async () => (await app.getQueue(`${name}-tasks`).info()).runnable === 0);
  assert.deepEqual(ran.toSorted(), ["invoice", "ship"]);
});

test("a worker says that its subscriber is paused", async (t) => {
  const { app, orders, warnings, start } = service();
  const billing = orders.subscriber("billing", earliest, () => {});
  await app.sync();
  await billing.pause();
  start(t);
  await until(() => warnings.join().includes("it is paused"));
});

test("a subscriber selects kinds from a union that is inside another schema", async (t) => {
  const base = z.object({ total: z.number() });
  const voided = z.object({ type: z.literal("voided") });
  const all = z.union([paid, refunded, voided]);
  const [vBase, vPaid] = [v.object({ total: v.number() }), v.object({ type: v.literal("paid") })];
  // This reports an unlisted kind as a union of arktype does.
  const validate = (value: unknown) =>
    all.safeParse(value).success
      ? { value }
      : { issues: [{ code: "discriminant", path: ["type"], message: "is not listed" }] };
  const opaque = { "~standard": { version: 1, vendor: "test", validate } };
  const pairs = [
    [base.and(all), paid],
    [base.and(all), base.and(z.union([paid, voided]))],
    [all.transform((event) => event), paid],
    [all, v.intersect([vBase, vPaid])],
    [opaque, paid],
  ] as unknown as [typeof payment, typeof paid][];
  for (const [ofTopic, schema] of pairs) {
    const { app, start } = service();
    const topic = app.topic(newQueue().name, { schema: ofTopic });
    const totals: number[] = [];
    // With `retryOn`, an unknown kind is dead instead of waiting for a newer worker.
    const options = { ...earliest, schema, retryOn: [RangeError] };
    const subscriber = topic.subscriber("s", options, ({ total }) => totals.push(total));
    await topic.publish({ type: "paid", total: 0 });
    await raw(topic.name, { type: "refunded", total: 1 });
    await raw(topic.name, { type: "unknown", total: 2 });
    start(t);
    await until(async () => totals.length > 0 && (await subscriber.lag()) === 0);
    assert.deepEqual([totals, (await subscriber.dead()).length], [[0], 1]);
  }
});
