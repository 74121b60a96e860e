// The workflow of main.go, in the queue "typescript".
import { randomUUID } from "node:crypto";
import { App } from "mortarmq";

export const app = new App();

const double = app.task("double", { queue: "typescript" }, ({ n }) => 2 * n);

app.task("fulfil", { queue: "typescript" }, async ({ n, other }, job) => {
  const charge = await job.step("charge", () => {
    console.log(`ran ${n}`);
    return randomUUID();
  });
  console.log(`told ${n} ${charge}`);
  const labels = await job.map("labels", double, [{ n: 1 }, { n: 2 }, { n: 3 }], { queue: other });
  const invoice = await job.call("invoice", double, { n }, { queue: other });
  const last = await job.waitForSignal("delivered", { timeout: "1h" });
  await job.wait("cool-off", "100ms");
  return Number([invoice, ...(await labels.toArray()), last].join(""));
});
