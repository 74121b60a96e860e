// Waits that became ready while no worker ran. The shared rules are in the conformance suite.
import assert from "node:assert/strict";
import { test } from "node:test";
import { App } from "mortarmq";
import { newQueue, proxy } from "./helpers.js";

test("ready waits keep their order without a round trip for each", async (t) => {
  const { url, counts } = await proxy(t);
  const app = new App({ url, logger: { warn() {} }, defaults: { queue: newQueue().name } });
  const numbers = Array.from({ length: 260 }, (_, n) => n);
  const collect = app.task("collect", { attempts: 1 }, async (_, job) => {
    const order: unknown[] = [];
    await Promise.all(numbers.map(async (n) => order.push(await job.waitForSignal(`s${n}`))));
    return order;
  });
  const handle = await collect.publish({});
  for (const n of numbers.toReversed()) await handle.signal(`s${n}`, n);
  const worker = app.work(undefined, { signals: false });
  t.after(() => worker.close());
  assert.deepEqual(await handle.result(), numbers.toReversed());
  assert.equal(counts.step, 2);
});
