// The page in Chromium, with three brokers. It needs chromium, nginx, openssl and mortarmqd.
import assert from "node:assert/strict";
import { execSync, spawn, type ChildProcess } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "mortarmq";
import { chromium, type Page } from "playwright-core";

const patienceMillis = 120_000;
const dir = mkdtempSync(`${tmpdir()}/mortarmq-agent-`);
const pauseFile = `${dir}/pause`;
const PATH = [process.env.MORTARMQ_BIN ?? [], process.env.PATH, "/usr/sbin"].flat().join(":");
const running = new Set<ChildProcess>();
process.on("exit", () => {
  for (const child of running) child.kill("SIGKILL");
  rmSync(dir, { recursive: true, maxRetries: 5 });
});

function start(line: string, env: Record<string, string> = {}): ChildProcess {
  const [program, ...args] = line.split(" ");
  const child = spawn(program, args, { env: { PATH, ...env }, stdio: "inherit" });
  running.add(child);
  child.unref();
  return child;
}

async function kill(child: ChildProcess): Promise<void> {
  child.kill("SIGKILL");
  await once(child, "exit");
}

async function until(holds: () => Promise<unknown>): Promise<void> {
  const deadline = Date.now() + patienceMillis;
  while (!(await holds().catch(() => false))) {
    assert.ok(Date.now() < deadline, `never true: ${holds}`);
    await sleep(100);
  }
}

// These ports are below those that the system hands out.
let lastPort = randomInt(10_000, 30_000);
async function freeAddress(): Promise<string> {
  const server = createServer().listen(++lastPort, "127.0.0.1");
  if (!(await once(server, "listening").catch(() => false))) return freeAddress();
  await once(server.close(), "close");
  return `127.0.0.1:${lastPort}`;
}

const nodes: { id: number; peer: string; client: string; admin: string; http: string }[] = [];
for (const id of [1, 2, 3]) {
  nodes.push({
    id,
    peer: await freeAddress(),
    client: await freeAddress(),
    admin: await freeAddress(),
    http: await freeAddress(),
  });
}
writeFileSync(`${dir}/secret`, randomUUID() + randomUUID(), { mode: 0o600 });

function startNode(node: (typeof nodes)[0]): ChildProcess {
  const config = {
    node_id: node.id,
    data_dir: `${dir}/${node.id}`,
    listen_peer: node.peer,
    listen_client: node.client,
    listen_admin: node.admin,
    listen_http: node.http,
    cluster_secret_file: `${dir}/secret`,
    peers: nodes.map(({ id, peer, client }) => ({ id, addr: peer, client_addr: client })),
  };
  writeFileSync(`${config.data_dir}.json`, JSON.stringify(config));
  return start(`mortarmqd --config ${config.data_dir}.json --storage-reserve 0% --log-level error`);
}

async function findLeader(): Promise<number> {
  let leader = -1;
  await until(async () => {
    const all = nodes.map(async ({ admin }) => (await fetch(`http://${admin}/v1/broker`)).json());
    const roles = (await Promise.all(all)).map(({ role }) => role);
    leader = roles.indexOf("leader");
    return roles.toSorted().join() === "follower,follower,leader";
  });
  return leader;
}

const brokers = nodes.map(startNode);
const MORTARMQ_URL = nodes.map(({ http }) => http).join();
const client = new Client({ url: MORTARMQ_URL });

function startWorker(): ChildProcess {
  const line = "node_modules/.bin/mortarmq-worker dist/tasks.js --lease 5s";
  return start(line, { MORTARMQ_URL, MODEL_PAUSE: pauseFile });
}

async function startServer(BROKER_PUBLIC_URL: string): Promise<string> {
  const address = await freeAddress();
  start("node dist/server.js", { MORTARMQ_URL, BROKER_PUBLIC_URL, PORT: address.split(":")[1] });
  await until(() => fetch(`http://${address}`));
  return `http://${address}`;
}

/** The first node serves for as long as it lives. */
async function startNginx(first: number): Promise<string> {
  const address = await freeAddress();
  const home = mkdtempSync(`${dir}/nginx-`);
  const makeCertificate = /openssl req .*/.exec(readFileSync("README.md", "utf8"))![0];
  execSync(makeCertificate, { cwd: home, stdio: "pipe" });
  const servers = nodes.map(({ http }, i) => `server ${http} ${i === first ? "" : "backup"};`);
  const site = readFileSync("nginx.conf", "utf8")
    .replace("http://127.0.0.1:3000", await startServer("/mq"))
    .replace("127.0.0.1:8443", address)
    .replace("server 127.0.0.1:7180;", servers.join(""));
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (p) => `${p}_temp_path t;`,
  );
  const main = "daemon off; master_process off; pid pid; events {}";
  const http = `access_log ${dir}/log; ${paths.join("")} ${site}`;
  writeFileSync(`${home}/nginx.conf`, `${main} http { ${http} }`);
  start(`nginx -p ${home} -c nginx.conf -e stderr`);
  await until(() => tabs.request.get(`https://${address}`));
  return `https://${address}`;
}

await findLeader();
let worker = startWorker();
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium || command -v google-chrome").toString().trim(),
  args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});
after(() => browser.close());
// The tabs of one context share their connections, as those of one visitor do.
const tabs = await browser.newContext({
  viewport: { width: 860, height: 560 },
  ignoreHTTPSErrors: true, // the certificate is self-signed
});

async function ask(site: string, tenant: string, question: string): Promise<Page> {
  const page = await tabs.newPage();
  page.setDefaultTimeout(patienceMillis);
  await page.goto(site);
  await page.getByLabel("Tenant").selectOption(tenant);
  await page.getByLabel("Question").fill(question);
  await page.getByRole("button", { name: "Ask" }).click();
  await page.waitForURL(/run=/);
  return page;
}

const runOf = (page: Page) => new URL(page.url()).searchParams.get("run")!;
const answerOf = async (page: Page) => (await page.textContent("#answer"))!;
const shows = (page: Page, text: RegExp) => until(async () => text.test(await answerOf(page)));

/** The job's result is made of the replies and the steps that counted. */
async function assertWhole(page: Page): Promise<void> {
  await page.getByRole("status").getByText("done").waitFor();
  const result = await client.queue("agents").job(runOf(page)).result();
  assert.equal(await answerOf(page), result.json());
}

/** Each fault comes while the model is in the middle of a reply. */
async function surviveFaults(site: string): Promise<Page> {
  const half = /^Your case is number \d+\. I am sorry to read$/;
  writeFileSync(pauseFile, "");
  const page = await ask(site, "acme", "My <b>lamp</b> is broken.");
  await shows(page, half);
  const first = await answerOf(page);

  await page.reload();
  await shows(page, half);
  assert.equal(await answerOf(page), first);

  await kill(worker);
  worker = startWorker();
  await until(async () => (await answerOf(page)) !== first);
  await shows(page, half);

  const leader = await findLeader();
  await kill(brokers[leader]);
  rmSync(pauseFile);
  await page.getByText("Refund order 17?").waitFor();
  brokers[leader] = startNode(nodes[leader]);
  if (process.env.SCREENSHOT) await page.screenshot({ path: process.env.SCREENSHOT });

  // The refund's step writes, fails, and runs again.
  await page.getByRole("button", { name: "Approve" }).click();
  await assertWhole(page);
  assert.match(await answerOf(page), /<b>lamp<\/b>.*59.90 refunded/s);
  await page.reload();
  await assertWhole(page);
  return page;
}

test("the text is whole after a reload, a killed worker, a failover and a failed step", async () => {
  const follower = nodes[((await findLeader()) + 1) % 3];
  const page = await surviveFaults(await startServer(`http://${follower.http}`));

  // A plain EventSource on another origin gets the same, and stops after the end.
  const url = await client.queue("agents").job(runOf(page)).streamUrl();
  const text = await page.evaluate((address) => {
    const source = new EventSource(address);
    let all = "";
    source.addEventListener("chunk", ({ data }) => (all += JSON.parse(data).value));
    return new Promise((resolve) => {
      source.addEventListener("error", () => source.readyState === source.CLOSED && resolve(all));
    });
  }, url);
  assert.equal(text, await answerOf(page));
});

test("the same holds behind nginx, where the page's own node dies", async () => {
  const site = await startNginx(await findLeader());
  await surviveFaults(site);
  assert.equal((await tabs.request.get(`${site}/mq/v1/topics/agents`)).status(), 404);
  assert.doesNotMatch(readFileSync(`${dir}/log`, "utf8"), /streams/);
});

test("behind nginx, a visitor with seven open streams can still send requests", async () => {
  const site = await startNginx(await findLeader());
  const pages: Page[] = [];
  while (pages.length < 7) {
    const page = await ask(site, "acme", `Question ${pages.length + 1}`);
    await page.getByText("Refund order 17?").waitFor();
    pages.push(page);
  }
  for (const page of pages) {
    await page.getByRole("button", { name: "Deny" }).click();
    await assertWhole(page);
    await page.close();
  }
});

test("a tenant who is over budget waits, and holds up no other", async () => {
  const site = await startServer(`http://${nodes[await findLeader()].http}`);
  const model = client.queue("model");
  await model.setLimit("globex", { max_rate: "1/h", max_burst: 100 });
  const poor = await ask(site, "globex", "Where is my money?");
  await shows(poor, /last week/);

  const other = await ask(site, "initech", "Where is my money?");
  await other.getByRole("button", { name: "Deny" }).click();
  await assertWhole(other);
  assert.match(await answerOf(other), /not approved/);
  assert.match(await answerOf(poor), /last week\s*$/);

  await model.removeLimit("globex");
  await poor.getByText("Refund order 17?").waitFor();
});
