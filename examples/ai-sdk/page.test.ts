// The built page in Chromium. It needs chromium and mortarmqd.
import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { startBroker } from "mortarmq/testing";
import { chromium } from "playwright-core";

const pauseFile = "dist/pause";

test("the text is whole after a killed worker, a reload and a wait for the budget", async (t) => {
  const broker = await startBroker();
  t.after(() => broker.stop());
  const queue = broker.client().queue("agents");
  const start = (program: string, ...args: string[]) => {
    const env = { MORTARMQ_URL: broker.url, MODEL_PAUSE: pauseFile, NEXT_TELEMETRY_DISABLED: "1" };
    const child = spawn(`node_modules/.bin/${program}`, args, {
      env: { ...process.env, ...env },
      stdio: ["ignore", "pipe", "inherit"],
    });
    t.after(() => child.kill("SIGKILL"));
    return child;
  };
  const startWorker = () => start("mortarmq-worker", "dist/tasks.js", "--lease", "10s");
  writeFileSync(pauseFile, "");
  const worker = startWorker();
  let site: string | undefined;
  for await (const line of createInterface(
    start("next", "start", "-H", "127.0.0.1", "-p", "0").stdout,
  )) {
    site ??= /http:\/\/[\d.:]+/.exec(line)?.[0];
    if (line.includes("Ready")) break;
  }
  const browser = await chromium.launch({
    executablePath: execSync("command -v chromium || command -v google-chrome").toString().trim(),
    args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
  t.after(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 860, height: 800 } });
  page.setDefaultTimeout(180_000);
  const click = (name: string) => page.getByRole("button", { name }).click();
  const texts = page.locator(".assistant p");
  const half = texts.filter({ hasText: /^Your case is number \d+\. I am sorry to read$/ });

  await page.goto(site!);
  await click("Ask");
  const first = (await half.textContent())!;
  worker.kill("SIGKILL");
  await once(worker, "exit");
  startWorker();
  const second = await half.filter({ hasNotText: first }).textContent();
  assert.deepEqual(await texts.allTextContents(), [second]);
  await page.reload();
  await half.waitFor();
  assert.deepEqual(await texts.allTextContents(), [second]);

  await queue.setLimit("acme", { max_rate: "1/h", max_burst: 1 });
  rmSync(pauseFile);
  await page.getByText("waiting for the budget until").waitFor();
  await queue.setLimit("acme", { max_rate: "10000/s" });
  await page.getByText("approval-requested").waitFor();
  assert.equal(await page.getByRole("status").textContent(), "streaming");
  await page.reload();
  const [request] = await Promise.all([page.waitForRequest(/approval$/), click("Approve")]);
  await page.getByRole("status").getByText("ready").waitFor();
  const result = await queue.job(request.postDataJSON().job).result();
  assert.deepEqual(await texts.allTextContents(), result.json());

  // The next question sends that answer back as a part of the conversation.
  await click("Ask");
  await page.getByText("approval-requested").waitFor();
  if (process.env.SCREENSHOT)
    await page.screenshot({ path: process.env.SCREENSHOT, fullPage: true });
  await click("Deny");
  await page.getByText("A colleague will write to you.").waitFor();
  const whole = await page.locator("article").allTextContents();
  await page.reload();
  await page.getByText("A colleague will write to you.").waitFor();
  assert.deepEqual(await page.locator("article").allTextContents(), whole);
});
