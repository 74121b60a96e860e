// The application of main.go, in the queue "typescript".
import { App, Reject } from "mortarmq";
import pg from "pg";

Error.stackTraceLimit = 0; // the errors are frozen, and shall name no paths
const stage = process.argv[2];
const app = new App();

const label = app.task("label", { queue: "typescript" }, ({ n, kind }) => {
  if (stage === "before" && kind === "dead" && n === 1) throw new Reject("no paper");
  return n;
});

const options = { queue: "typescript", backoff: "1d", backoffMax: "1d" };
const fulfil = app.task("fulfil", options, async ({ kind, total, day }, job) => {
  const paid = await job.step("charge", () => ({ stage, total, day }));
  function* parcels(after) {
    const isHalf = kind.startsWith("half");
    for (let n = (after ?? 0) + 1; n <= 9; n++) {
      if (isHalf && stage === "before" && n === 9) throw new Error("the list broke off");
      yield { n, kind, paid, padding: isHalf ? "x".repeat(300_000) : "" };
    }
  }
  const labels = await job.map("labels", label, parcels, kind === "half-cursor" ? { cursor: ({ n }) => n } : {});
  const digits = (await labels.toArray()).join("");
  const approved = await job.waitForSignal("approved");
  const note = await job.waitForSignal("note");
  return [paid.stage, paid.total, new Date(paid.day).getFullYear(), digits, approved, note].join(" ");
});

if (stage === "before") {
  const order = { total: "9.90", day: new Date("2030-05-17") };
  const outbox = new pg.Client();
  await outbox.connect();
  await outbox.query("BEGIN");
  await fulfil.publish({ kind: "outbox", ...order }, { outbox, unique: "outbox", key: "k\0", delay: 1, attempts: 3 });
  await outbox.query("COMMIT");
  for (const kind of ["suspended", "dead", "half", "half-cursor"]) {
    const job = await fulfil.publish({ kind, ...order }, { unique: kind });
    await job.signal("note", "early");
  }
}
await app.work();
