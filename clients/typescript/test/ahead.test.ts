// A worker that works ahead. The rules that all libraries share are in the conformance cases.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Job, type Queue } from "mortarmq";
import { commandWith, pathOf } from "./command.js";
import { broker, newQueue, script, until, work } from "./helpers.js";

/** What a request has said about working ahead. */
interface Seen {
  action: string;
  key: unknown;
  hasHeader: boolean;
  max: number;
  ahead: number;
  isUnseen: boolean;
}

/** "lost" drops the broker's answer. */
type Fault = "lost" | undefined;

// No lease ends by itself during a test.
const options = { workAhead: true, lease: "1h" };

/** Returns a queue with a backlog, and a proxy before it that records the requests. */
async function setUp(
  t: TestContext,
  jobs: number,
  faultOf: (seen: Seen) => Fault = () => undefined,
) {
  const queue = newQueue();
  await publish(queue, jobs);
  const requests: Seen[] = [];
  const server = http.createServer(async (request, response) => {
    const { method, headers } = request;
    const url = new URL(request.url!, broker.url);
    const body = await text(request).catch(() => "");
    const fields = JSON.parse(body || "{}");
    const seen = {
      action: url.pathname.split("/").at(-1)!,
      key: headers["idempotency-key"],
      hasHeader: "mortarmq-work-ahead" in headers,
      max: Number(fields.next?.max ?? url.searchParams.get("max")),
      ahead: Number(fields.next?.ahead ?? url.searchParams.get("ahead")),
      isUnseen: "unseen" in fields,
    };
    requests.push(seen);
    const fault = faultOf(seen);
    // A long round trip lets the worker hold jobs even on a busy machine.
    if (seen.hasHeader && !fault) await sleep(10);
    if (request.socket.destroyed) return;
    const forward = http.request(url, { method, headers }, (answer) => {
      if (fault === "lost") response.destroy();
      else answer.pipe(response.writeHead(answer.statusCode!));
    });
    forward.on("error", () => response.destroy()).end(body);
    response.on("close", () => forward.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().unref());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { queue, requests, url, proxied: new Client({ url }).queue(queue.name) };
}

const isRefill = ({ max, ahead }: Seen) => ahead > 0 && ahead === max;

const publish = (queue: Queue, jobs: number, task = "empty") =>
  Promise.all(Array.from({ length: jobs }, () => queue.publish({}, { task, backoff: 0 })));

const untilInFlight = (queue: Queue, jobs: number) =>
  until(async () => (await queue.info()).inFlight === jobs);

const untilEmpty = (queue: Queue) =>
  until(async () => {
    const { ready, inFlight } = await queue.info();
    return ready + inFlight === 0;
  });

/** On a busy machine no job is short for a while, so this adds jobs until the condition holds. */
const feedUntil = (queue: Queue, condition: () => unknown) =>
  until(async () => {
    if ((await queue.info()).ready < 20) await publish(queue, 20);
    return condition();
  });

describe("working ahead", { timeout: 600_000 }, () => {
  test("the option must be true or false", () => {
    const workAhead = 8 as unknown as boolean;
    assert.throws(() => newQueue().work(() => {}, { workAhead }), /must be true or false, not 8/);
  });

  test("without the option no request mentions it", async (t) => {
    const { queue, proxied, requests } = await setUp(t, 20);
    work(t, proxied, () => {});
    await untilEmpty(queue);
    assert.ok(requests.every(({ hasHeader, ahead }) => !hasHeader && !ahead));
  });

  test("no job is held while jobs are long", async (t) => {
    const { queue, proxied, requests } = await setUp(t, 8);
    work(t, proxied, () => sleep(25), options);
    await untilEmpty(queue);
    assert.ok(requests.every(({ ahead }) => !ahead));
  });

  test("held jobs respect the concurrency, and an empty queue gets one long poll", async (t) => {
    const { queue, proxied, requests } = await setUp(t, 30);
    const running = { now: 0, most: 0 };
    const handler = async () => {
      running.most = Math.max(running.most, ++running.now);
      await sleep(1);
      running.now--;
    };
    work(t, proxied, handler, { ...options, concurrency: 3 });
    await feedUntil(queue, () => requests.some(({ ahead }) => ahead > 0));
    await untilEmpty(queue);
    assert.equal(running.most, 3);
    const before = requests.length;
    await sleep(100);
    assert.ok(requests.length <= before + 2);
  });

  test("held jobs go back while a handler blocks the event loop", async (t) => {
    const { queue, url } = await setUp(t, 60);
    const block = "Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)";
    const handler = `() => { if (++jobs === 30) { console.log("blocks"); ${block}; } }`;
    const code = `let jobs = 0; queue.work(${handler}, ${JSON.stringify(options)})`;
    const run = script(t, queue, code, url);
    await until(() => run.output.includes("blocks"));
    const attempts: number[] = [];
    work(t, queue, (job) => void attempts.push(job.attempt), { concurrency: 30 });
    await until(() => attempts.length === 30);
    assert.deepEqual(new Set(attempts), new Set([1]));
    await untilInFlight(queue, 1);
  });

  test("a refill whose answer is lost is fetched, although no slot is free", async (t) => {
    let lost: Seen | undefined;
    let isDown = true;
    const { queue, proxied } = await setUp(t, 30, (seen) => {
      if (isRefill(seen)) lost ??= seen;
      return lost && isDown && seen.key === lost.key ? "lost" : undefined;
    });
    const handler = async ({ signal }: Job) => {
      await sleep(1); // the proxy sees the refill meanwhile
      if (lost) await once(signal, "abort");
    };
    const { warnings } = work(t, proxied, handler, options);
    await feedUntil(queue, () => lost);
    await until(() => warnings.length > 0);
    isDown = false;
    await untilInFlight(queue, 1);
  });

  test("a crash of the handlers' process costs only its own job an attempt", async (t) => {
    const { queue, url, requests } = await setUp(t, 30);
    const run = commandWith({ url }, t, queue, [pathOf("./command-app.js")]);
    await feedUntil(queue, () => requests.some(({ ahead }) => ahead > 0));
    const [before, crash, after] = await Promise.all([
      publish(queue, 20),
      queue.publish({}, { task: "segfaults", attempts: 2, backoff: 0 }),
      publish(queue, 20),
    ]);
    await assert.rejects(crash.result(), /SIGSEGV/);
    for (const job of [...before, ...after]) assert.equal((await job.result()).json(), 0);
    run.child.kill();
    assert.equal(await run.exit, 0, run.output);
  });
});
