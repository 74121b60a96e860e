// The workflows of main.go, in the queue "a.typescript".
import { App } from "mortarmq";

export const app = new App();

async function hoard({ n }, job) {
  for (const name of "abcd") {
    await job.step(name, () => {
      console.log(`ran ${n} ${name}`);
      return "x".repeat(100_000);
    });
  }
  return n;
}

app.task("patient", { queue: "a.typescript" }, hoard);
app.task("hasty", { queue: "a.typescript", timeout: "8s" }, hoard);
