// The workflows of main.go, in the queue "typescript".
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { App } from "mortarmq";

const app = new App();

async function notedStep(job, n, name) {
  const token = await job.step(name, () => {
    console.log(`ran ${n} ${name}`);
    return randomUUID();
  });
  console.log(`told ${n} ${name} ${token}`);
}

const sleeper = app.task("sleeper", { queue: "typescript" }, async ({ n }, job) => {
  await notedStep(job, n, "first");
  await job.wait("nap", "1s");
  await notedStep(job, n, "second");
  if (n % 10 === 0) await job.waitForSignal("wake", { timeout: "1d" });
  console.log(`done ${n}`);
});

async function publish(pauseMillis) {
  for (let n = 0; ; n++) {
    await sleeper.publish({ n }, { unique: String(n) });
    console.log(`published ${n} ${Date.now()}`);
    await sleep(pauseMillis);
  }
}

process.stdin.on("end", () => process.exit(0)).resume();
if (process.argv[2] === "publish") await publish(Number(process.argv[3]));
else await app.work({ typescript: 8 });
