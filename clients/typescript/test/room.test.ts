import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { Client } from "mortarmq";

/** Stands in for a broker that has no room for delays while `reason` is set. */
async function startLimit(t: TestContext, reason: string) {
  const limit = { reason, stored: [] as string[], url: "" };
  const server = http.createServer(async (request, response) => {
    assert.equal(request.headers["mortarmq-quota"], "refuse");
    let isBehind = false;
    const items = (await text(request)).split("\n").map((line) => {
      const job = JSON.parse(line);
      const keepsOrder = job.name || (job.key && reason === "delayed_key_room");
      if (limit.reason && (job.delay_ms || (isBehind && keepsOrder))) {
        isBehind = true;
        return { error: { name: "QUOTA_EXCEEDED", reason, message: "full" } };
      }
      limit.stored.push(job.value);
      return { job: "j", deduplicated: false };
    });
    response.end(JSON.stringify({ items, failed: items.filter((item) => item.error).length }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().unref());
  limit.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return limit;
}

for (const [reason, order] of Object.entries({
  delayed_room: "first key second delayed name",
  delayed_key_room: "first second delayed key name",
})) {
  test(`at ${reason}, only its order holds a job up`, async (t) => {
    const limit = await startLimit(t, reason);
    const queue = new Client({ url: limit.url }).queue("jobs");
    const open = [queue.publish("delayed", { delay: "1h", key: "k", name: "n" })];
    await queue.publish("first");
    open.push(queue.publish("key", { key: "k" }), queue.publish("name", { name: "n" }));
    await queue.publish("second");
    limit.reason = "";
    await Promise.all(open);
    assert.equal(limit.stored.join(" "), order);
  });
}
