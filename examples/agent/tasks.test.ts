import assert from "node:assert/strict";
import { test } from "node:test";
import { tools } from "./mocks.js";
import { agent, app } from "./tasks.js";

test("whatever fails, the text is whole, and only an approval leads to a refund", async () => {
  await app.simulate(async (sim) => {
    const refunds = new Set<string>();
    tools.refund = sim.service(async function refund(_order: number, key: string) {
      refunds.add(key);
      return "refunded";
    });
    const job = await agent.publish({ question: "It is broken." });
    let approvals = 0;
    sim.eventually("approved", async () => {
      for (const question of await job.questions({ timeout: "1d" })) {
        await job.answer(question.id, true);
        approvals++;
      }
    });
    await sim.run();
    assert.equal(sim.jobs[0].chunks!.join(""), await job.result());
    assert.equal(refunds.size, approvals);
  });
});
