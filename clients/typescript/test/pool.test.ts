import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import dns from "node:dns";
import { once } from "node:events";
import http from "node:http";
import net, { createServer, type AddressInfo, type LookupFunction, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Client } from "mortarmq";
import { broker, newQueue, until } from "./helpers.js";

const stored = '{"items":[{"job":"é7","deduplicated":false}],"failed":0}';
const size = Buffer.byteLength(stored);
const sized = (header = "") =>
  `HTTP/1.1 200 OK\r\n${header}Content-Length: ${size}\r\n\r\n${stored}`;
const chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

/** Gives the first request this answer, byte by byte, and later ones a plain one. */
async function serve(t: TestContext, first: string, thenEnds = false, fastTransport?: boolean) {
  const seen = { sockets: [] as Socket[], requests: 0 };
  const server = createServer({ noDelay: true }, (socket) => {
    seen.sockets.push(socket);
    socket.on("error", () => {});
    socket.on("data", async () => {
      if (seen.requests++ > 0) return void socket.write(sized());
      for (const byte of Buffer.from(first)) await nextTurn(socket.write(Buffer.of(byte)));
      if (thenEnds) socket.end();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of seen.sockets) socket.destroy();
  });
  return {
    seen,
    queue: new Client({
      url: `127.0.0.1:${(server.address() as AddressInfo).port}`,
      fastTransport,
    }).queue("jobs"),
  };
}

for (const [name, answer, ends, requests, sockets] of [
  ["with a length", sized(), false, 2, 1],
  ["in chunks", `${chunked}${size.toString(16)}\r\n${stored}\r\n0\r\n\r\n`, false, 2, 1],
  ["after one of 1xx", `HTTP/1.1 103 Early Hints\r\n\r\n${sized()}`, false, 2, 1],
  ["without a length", `HTTP/1.0 200 OK\r\n\r\n${stored}`, true, 2, 2],
  ["that announces a close", sized("Connection: close\r\n"), false, 2, 2],
  ["that announces a short idle time", sized("Keep-Alive: timeout=1\r\n"), false, 2, 2],
  ["that is cut off", sized().slice(0, -1), true, 3, 2],
  ["with a negative length", `${chunked}-6\r\nxx`, false, 3, 2],
  ["that is no HTTP", "-ERR unknown command\r\n", false, 3, 2],
] as const) {
  test(`an answer ${name}`, async (t) => {
    const { seen, queue } = await serve(t, answer, ends);
    assert.deepEqual([(await queue.publish("a")).id, (await queue.publish("b")).id], ["é7", "é7"]);
    assert.deepEqual([seen.requests, seen.sockets.length], [requests, sockets]);
  });
}

test("what a proxy says on an idle connection is no answer to the next request", async (t) => {
  const { seen, queue } = await serve(t, sized());
  await queue.publish("a");
  seen.sockets[0]!.write("HTTP/1.1 408 Request Timeout\r\n");
  await until(() => seen.sockets[0]!.destroyed);
  await queue.publish("b");
  assert.equal(seen.requests, 2);
});

for (const isFast of [true, false]) {
  test(`a process that was frozen connects anew, with fastTransport ${isFast}`, async (t) => {
    const { seen, queue } = await serve(t, sized(), false, isFast);
    await queue.publish("a");
    await queue.publish("b");
    await nextTurn();
    const thawed = Date.now() + 20_000;
    t.mock.method(Date, "now", () => thawed);
    await queue.publish("c");
    assert.deepEqual([seen.requests, seen.sockets.length], [3, 2]);
  });
}

test("requests pass node:http only while a mock or a tracer has replaced it", async (t) => {
  let requests = 0;
  const count = () => requests++;
  subscribe("http.client.request.start", count);
  t.after(() => unsubscribe("http.client.request.start", count));
  const queue = newQueue();
  await queue.publish("a");
  assert.equal(requests, 0);
  const replaced = t.mock.method(http, "request");
  await queue.publish("b");
  assert.deepEqual([requests, replaced.mock.callCount()], [1, 1]);
});

test("fastTransport overrules the detection", async (t) => {
  let requests = 0;
  const count = () => requests++;
  subscribe("http.client.request.start", count);
  t.after(() => unsubscribe("http.client.request.start", count));
  const { name } = newQueue();
  await broker.client({ fastTransport: false }).queue(name).create();
  assert.equal(requests, 1);
  t.mock.method(http, "request");
  await broker.client({ fastTransport: true }).queue(name).publish("a");
  assert.equal(requests, 1);
  // @ts-expect-error the text of a variable
  assert.throws(() => new Client({ fastTransport: "false" }), /must be true or false/);
});

for (const fastTransport of [true, false]) {
  const name = `a client leaves a failing address of its host name, fast: ${fastTransport}`;
  const skip = process.platform !== "linux" && "it needs several loopback addresses";
  test(name, { skip }, async (t) => {
    const hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    const asked: string[] = [];
    let leader = "";
    const server = http.createServer(({ socket }, response) => {
      asked.push(socket.localAddress!);
      response.writeHead(socket.localAddress === leader ? 200 : 503).end(stored);
    });
    server.keepAliveTimeout = 0;
    // Only the wildcard gets a port that is certainly free at all three addresses.
    await once(server.listen(0, "0.0.0.0"), "listening");
    t.after(() => server.close().closeAllConnections());
    const found = hosts.map((address) => ({ address, family: 4 }));
    const lookup: LookupFunction = (_host, _options, done) => process.nextTick(done, null, found);
    t.mock.method(dns, "lookup", lookup);
    // On a busy machine, Node would skip an address that has not connected in 250 ms.
    const attemptMillis = net.getDefaultAutoSelectFamilyAttemptTimeout();
    net.setDefaultAutoSelectFamilyAttemptTimeout(600_000);
    t.after(() => net.setDefaultAutoSelectFamilyAttemptTimeout(attemptMillis));

    const url = `mq.test:${(server.address() as AddressInfo).port}`;
    const queue = new Client({ url, fastTransport }).queue("jobs");
    for (const [i, failed] of hosts.entries()) {
      leader = hosts[(i + 1) % hosts.length]!;
      await queue.publish("a");
      await queue.publish("b");
      assert.deepEqual(asked.splice(0), [failed, leader, leader]);
    }
  });
}
