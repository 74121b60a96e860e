// Runs each row of docs/guide/from-bullmq.md on BullMQ with Redis, and on MortarMQ.
// `.ci/clients from_bullmq` puts that page next to this file.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { inspect, isDeepStrictEqual } from "node:util";
import { startBroker } from "mortarmq/testing";
import { scenarios } from "./scenarios.mjs";
import { advised, Bull, Mortar, until } from "./sides.mjs";

// Local time must differ from UTC, by the same offset all year.
process.env.TZ = "Asia/Tokyo";

const guide = readFileSync(new URL("from-bullmq.md", import.meta.url), "utf8");

test("the scenarios use the guide's options", () => {
  for (const options of Object.values(advised)) {
    const fields = inspect(options, { breakLength: Infinity }).replaceAll("'", '"').slice(2, -2);
    assert.ok(guide.includes(fields), fields);
  }
});

test("each row has a scenario, and states a difference exactly if the outcomes differ", () => {
  const stated = [...guide.matchAll(/^\| (.+) \| .+ \| (.+) \|$/gm)]
    .filter(([, row]) => row !== "BullMQ")
    .map(([, row, difference]) => [row, difference === "none"]);
  const pinned = scenarios.map(({ row, bull, ours }) => [row, isDeepStrictEqual(bull, ours)]);
  assert.deepEqual(stated, pinned);
});

describe("the rows", { concurrency: 4 }, () => {
  const dir = mkdtempSync(join(tmpdir(), "redis-"));
  const socket = join(dir, "socket");
  let redis, broker;

  before(async () => {
    const flags = ["--port", "0", "--unixsocket", socket, "--save", "", "--dir", dir];
    redis = spawn("redis-server", flags, { stdio: "ignore" });
    broker = await startBroker();
    await until(() => existsSync(socket));
  });

  after(async () => {
    redis.kill("SIGKILL");
    await broker?.stop();
    rmSync(dir, { recursive: true });
  });

  for (const [index, { row, bull, ours, run }] of scenarios.entries()) {
    test(row, { timeout: 300_000 }, async () => {
      const sides = [new Bull(`row${index}`, socket), new Mortar(`row${index}`, broker.url)];
      const ends = sides.map((side) => run(side).finally(() => side.close()));
      const [first, second] = await Promise.all(ends.map((end) => end.catch((error) => error)));
      assert.deepEqual({ bull: first, ours: second }, { bull, ours });
    });
  }
});
