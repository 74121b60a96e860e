import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { AuthError, type Job } from "mortarmq";
import { startBroker } from "mortarmq/testing";
import { newQueue, until, work } from "./helpers.js";

const issuer = "https://issuer.invalid";
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
const dir = mkdtempSync(join(tmpdir(), "mortarmq-test-"));

function write(name: string, content: string | object): string {
  writeFileSync(join(dir, name), typeof content === "string" ? content : JSON.stringify(content));
  return join(dir, name);
}

function jwt(seconds: number, sub = "pod"): string {
  const claims = { iss: issuer, aud: "mq", sub, exp: Math.floor(Date.now() / 1000) + seconds };
  const header = '{ "alg": "EdDSA" }'; // with the space, the token does not begin with eyJ
  const text = [header, JSON.stringify(claims)]
    .map((part) => Buffer.from(part).toString("base64url"))
    .join(".");
  return `${text}.${sign(null, Buffer.from(text), privateKey).toString("base64url")}`;
}

const keys = write("keys", { keys: [publicKey.export({ format: "jwk" })] });
const oidc = { issuer, audience: "mq", claims: { sub: "pod" } };
const users = write("users", {
  issuers: [{ url: issuer, keys_file: keys }],
  users: [{ name: "app", oidc, create: ">", publish: ">", consume: ">" }],
});
const broker = await startBroker({ args: ["--users-file", users] });
after(async () => {
  await broker.stop();
  rmSync(dir, { recursive: true });
});

test("a worker, its job and a stream reader outlast a token that is renewed too late", async (t) => {
  const tokenFile = write("token", jwt(3600));
  const queue = newQueue(broker.client({ tokenFile }));
  const handle = await queue.publish("x");
  let phase = "waiting";
  const handler = async (job: Job) => {
    if (phase === "waiting") phase = "running";
    await until(() => phase === "renewed");
    await job.write("chunk");
    return job.attempt;
  };
  const { warnings } = work(t, queue, handler, { lease: "1h" });
  await until(() => phase === "running");
  write("token", jwt(-3600));
  await until(() => warnings.some((text) => text.includes("no newer token")));

  const reading = (async () => {
    const types: string[] = [];
    for await (const event of handle.stream()) types.push(event.type);
    return types;
  })();
  rmSync(tokenFile);
  write("token", jwt(7200));
  phase = "renewed";
  assert.equal((await handle.result()).json(), 1);
  assert.equal((await (await queue.publish("y")).result()).json(), 1);
  assert.deepEqual((await reading).slice(-2), ["chunk", "end"]);
  assert.doesNotMatch(warnings.join(), /eyJ/);
});

test("a fixed token that has expired, and a JWT that never worked, fail immediately", async () => {
  const tokenFile = write("stranger", jwt(3600, "stranger"));
  const clients = [broker.client({ token: jwt(-3600) }), broker.client({ tokenFile })];
  rmSync(tokenFile); // which must not hide the broker's reason
  for (const client of [...clients, ...clients]) {
    await assert.rejects(newQueue(client).info(), AuthError);
  }
});
