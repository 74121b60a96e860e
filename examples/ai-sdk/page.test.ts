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

test("three turns are whole after killed workers, reloads, approvals and a tool of the page", async (t) => {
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
  let worker = startWorker();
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
  const page = await browser.newPage({
    viewport: { width: 860, height: 800 },
    timezoneId: "Europe/Rome",
  });
  page.setDefaultTimeout(180_000);
  const click = (name: string) => page.getByRole("button", { name }).click();
  const texts = page.locator(".assistant p");
  const half = texts.filter({ hasText: /^Your case is number \d+\. I am sorry to read$/ });
  const ready = () => page.getByRole("status").getByText("ready").waitFor();
  async function killWorkerInReply(): Promise<string | null> {
    const first = (await half.textContent())!;
    worker.kill("SIGKILL");
    await once(worker, "exit");
    worker = startWorker();
    return half.filter({ hasNotText: first }).textContent();
  }
  async function reloadAndCompare(loaded: () => Promise<void>): Promise<void> {
    const before = await page.locator("article").allTextContents();
    await page.reload();
    await loaded();
    assert.deepEqual(await page.locator("article").allTextContents(), before);
  }
  let posts = 0;
  page.on("request", (request) => (posts += Number(request.url().endsWith("/api/chat"))));

  await page.goto(site!);
  await click("Ask");
  const second = await killWorkerInReply();
  assert.deepEqual(await texts.allTextContents(), [second]);
  await reloadAndCompare(() => half.waitFor());

  await queue.setLimit("acme", { max_rate: "1/h", max_burst: 1 });
  rmSync(pauseFile);
  await page.getByText("waiting for the budget until").waitFor();
  await queue.setLimit("acme", { max_rate: "10000/s" });
  await page.getByText("approval-requested").waitFor();
  assert.equal(await page.getByRole("status").textContent(), "streaming");

  await page.reload();
  await click("Approve");
  await ready();
  const answers = page.locator(".assistant");
  const result = await queue.job((await answers.getAttribute("id"))!).result();
  assert.deepEqual(await texts.allTextContents(), result.json());

  // The next question sends that answer back as a part of the conversation.
  await click("Ask");
  await page.getByText("approval-requested").waitFor();
  if (process.env.SCREENSHOT)
    await page.screenshot({ path: process.env.SCREENSHOT, fullPage: true });
  await click("Deny");
  await page.getByText("A colleague will write to you.").waitFor();
  await ready();

  // The page answers a tool, and a second job continues the same message through the same faults.
  writeFileSync(pauseFile, "");
  await page.getByRole("textbox").fill("When will I get my money?");
  await click("Ask");
  await killWorkerInReply();
  await reloadAndCompare(() => half.waitFor());
  rmSync(pauseFile);
  await click("Approve");
  await ready();
  assert.equal(await answers.count(), 3);
  assert.deepEqual(await answers.last().locator("code").allTextContents(), [
    "timeZone({}) → Europe/Rome",
    'lookUp({"order":17}) → order 17 is one desk lamp for 59.90',
    'refund({"order":17}) → order 17 is refunded',
  ]);
  assert.equal(await answers.last().locator("p").count(), 4);
  await reloadAndCompare(() => answers.nth(2).getByText("The money is on its way.").waitFor());
  await ready();
  assert.equal(posts, 4);
});
