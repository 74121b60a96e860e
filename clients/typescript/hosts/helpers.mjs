import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startBroker } from "mortarmq/testing";

export const broker = await startBroker();
after(() => broker.stop());

const env = {
  ...process.env,
  MORTARMQ_URL: broker.url,
  NEXT_TELEMETRY_DISABLED: "1",
  DO_NOT_TRACK: "1",
  NO_COLOR: "1",
};

/** Starts a program that ends with the test. */
export function start(t, command, ...args) {
  const [program, ...words] = command.split(" ");
  const child = spawn(program, [...words, ...args], {
    env,
    timeout: 180_000,
    killSignal: "SIGKILL",
  });
  const host = {
    child,
    output: "",
    exit: once(child, "close").then(([code, signal]) => code ?? signal),
  };
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (text) => (host.output += text));
  }
  t.after(() => child.kill("SIGKILL"));
  return host;
}

/** Returns the output of a program, which must succeed. */
export async function run(t, command, ...args) {
  const host = start(t, command, ...args);
  assert.equal(await host.exit, 0, host.output);
  return host.output;
}

/** Waits until a program has printed the pattern, and returns the match. */
export async function printed(host, pattern) {
  while (!pattern.test(host.output)) {
    assert.equal(host.child.exitCode ?? host.child.signalCode, null, host.output);
    await sleep(20);
  }
  return pattern.exec(host.output);
}
