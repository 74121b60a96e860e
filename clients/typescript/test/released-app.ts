// The app that released.test.ts runs, with the released package and with this one.
import * as mortarmq from "mortarmq";

const hasFormat7 = "StepFailed" in mortarmq;
// The released package runs a copy of this file in its own directory.
const age = import.meta.url.endsWith("/build/released-app.js") ? "new" : "old";

export const app = new mortarmq.App(
  hasFormat7 ? { strict: true, history: "1d", version: "2" } : {},
);
const options = { queue: process.env.QUEUE, attempts: 1 };
const double = app.task("double", options, ({ n }: { n: number }) => 2 * n);

app.task("order", options, async (_, job) => {
  if (hasFormat7) job.log.info("ordering");
  const charged = await job.step("charge", () => age);
  const doubles = await (await job.map("before", double, [{ n: 1 }, { n: 2 }])).toArray();
  const [signal, child] = await Promise.all([
    job.waitForSignal("go"),
    job.call("beside", double, { n: 3 }),
  ]);
  await job.wait("pause", 1);
  return [charged, doubles, signal, child];
});

// If the package of 0.5.0 ran one of these after its wait, the result would be "wrong".
app.task("saga", options, async (_, job) => {
  const branch = await job
    .step("ship", () => Promise.reject(new Error("no van")))
    .then(
      () => "wrong",
      () => job.step("refund", () => "right"),
    );
  await job.waitForSignal("go");
  return branch;
});
app.task("race", options, async (_, job) => {
  if (!hasFormat7) return "wrong";
  await job.first("answer", ["go", "stop"]);
  return "right";
});
app.task("restart", options, async ({ result = "wrong" }: { result?: string }, job) => {
  if (hasFormat7 && result === "wrong") await job.restart({ result: "right" });
  await job.waitForSignal("go");
  return result;
});
