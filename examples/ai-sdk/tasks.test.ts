import assert from "node:assert/strict";
import { test } from "node:test";
import type { Simulation } from "mortarmq";
import { services, Shop, think } from "./mocks";
import { answer, app } from "./tasks";

async function scenario(sim: Simulation): Promise<void> {
  services.shop = sim.service(new Shop());
  services.think = sim.service(think);
  const job = await answer.publish({
    messages: [{ id: "1", role: "user", parts: [{ type: "text", text: "It is broken." }] }],
  });
  sim.eventually("approved", async () => {
    for (const { id } of await job.questions({ timeout: "1d" })) await job.answer(id, true);
  });
  sim.maybe("cancel", () => job.cancel());
  await sim.run();

  const { state, error, result } = await job.info();
  assert.ok(services.shop.refunds <= Number(sim.happened("approved")));
  if (state === "dead") assert.match(error!, /outcome is unknown/);
  if (result?.text().includes("on its way")) assert.equal(services.shop.refunds, 1);
}

test("an order is refunded at most once, and only after an approval", async (t) => {
  t.diagnostic(String(await app.simulate(scenario, { faults: Number(process.env.FAULTS ?? 1) })));
});
