// The rule that splits batches, in a model of a broker with virtual time.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";

// The package does not export the rule.
const source = fileURLToPath(new URL("../src/worker/split.ts", import.meta.url));
const { outputFiles } = buildSync({
  entryPoints: [source],
  bundle: true,
  platform: "node",
  format: "esm",
  write: false,
});
const { Split, Streak } = await import(
  `data:text/javascript,${encodeURIComponent(outputFiles[0]!.text)}`
);

const seeded = (seed: number) => () => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647;

interface Scenario {
  count: number;
  size?: number;
  attempts?: number;
  keys?: number;
  isBad?(id: number): boolean;
  outageMillis?: number;
}

/** Runs one worker until each healthy event is stored. A call takes 5 ms. */
function drain(scenario: Scenario) {
  const { count, size = 100, attempts = 32, keys, isBad = () => false } = scenario;
  const all = Array.from({ length: count }, (_, id) => ({
    id,
    key: keys ? `k${id % keys}` : "",
    failures: 0,
    max_attempts: attempts,
    due: 0,
    hasEnded: false,
  }));
  const healthy = all.filter(({ id }) => !isBad(id));
  const streak = new Streak();
  const stored: number[] = [];
  const random = seeded(1);
  let now = 0;
  let calls = 0;
  let failedCalls = 0;
  while (healthy.some(({ hasEnded }) => !hasEnded)) {
    const waitingKeys = new Set<string>();
    const ready = all.filter(({ key, due, hasEnded }) => {
      if (!hasEnded && due > now && key) waitingKeys.add(key);
      return !hasEnded && due <= now && !waitingKeys.has(key);
    });
    if (ready.length === 0) {
      now = Math.min(...all.map(({ due }) => (due > now ? due : Infinity)));
      continue;
    }
    const batch = ready.slice(0, size);
    const split = new Split(
      { events: batch, isDrained: ready.length < size },
      keys !== undefined,
      streak,
      random,
    );
    for (let part: typeof all; (part = split.next()); calls++) {
      now += 5;
      const fails = now < (scenario.outageMillis ?? 0) || part.some(({ id }) => isBad(id));
      if (fails) failedCalls++;
      else stored.push(...part.map(({ id }) => id));
      split.report({ nack: fails ? { text: "failed" } : undefined });
    }
    for (const [index, event] of batch.entries()) {
      const end = split.ends[index];
      if (end?.release) continue;
      if (end) event.due = now + Math.min(2000 * 2 ** event.failures++, 4_500_000);
      event.hasEnded = end === null || event.failures === attempts;
    }
    now += split.pauseMillis;
  }
  const charged = healthy.filter(({ failures }) => failures > 0).length;
  return { calls, failedCalls, seconds: now / 1000, charged, stored };
}

test("a poison event at each end of a batch costs the others nothing", (t) => {
  const { stored, ...run } = drain({ count: 1000, size: 1000, isBad: (id) => id % 999 === 0 });
  t.diagnostic(JSON.stringify(run));
  assert.deepEqual([stored.length, run.charged], [998, 0]);
  assert.ok(run.calls <= 40);
});

test("1000 bad events in a row stall the healthy ones for minutes at most", (t) => {
  for (const size of [10, 100, 1000]) {
    const { stored, ...run } = drain({ count: 3000, size, isBad: (id) => id < 1000 });
    t.diagnostic(JSON.stringify(run));
    assert.equal(stored.length, 2000);
    assert.ok(run.seconds < 400);
  }
});

test("10% bad events are no outage", (t) => {
  const random = seeded(7);
  const bad = Array.from({ length: 10_000 }, () => random() < 0.1);
  const { stored: _, ...run } = drain({ count: bad.length, isBad: (id) => bad[id]! });
  t.diagnostic(JSON.stringify(run));
  assert.ok(run.charged === 0);
});

test("a single key keeps its order through an outage and a poison event", (t) => {
  const scenario = { count: 1000, keys: 1, attempts: 12, outageMillis: 600_000 };
  const { stored, ...run } = drain({ ...scenario, isBad: (id) => id === 550 });
  t.diagnostic(JSON.stringify(run));
  assert.deepEqual(
    stored,
    [...Array(1000).keys()].filter((id) => id !== 550),
  );
  assert.ok(run.charged === 1 && run.calls < 200);
});

test("an outage of ten minutes takes few calls", (t) => {
  for (const keys of [undefined, 10, 1000]) {
    const { stored, ...run } = drain({ count: 10_000, keys, outageMillis: 600_000 });
    t.diagnostic(JSON.stringify(run));
    assert.equal(stored.length, 10_000);
    assert.ok(run.failedCalls < 500);
  }
});

test("a healthy event keeps its last attempt among bad ones", () => {
  const { stored } = drain({ count: 100, attempts: 1, isBad: (id) => id !== 77 });
  assert.deepEqual(stored, [77]);
});
