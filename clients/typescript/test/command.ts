// Starts mortarmq-worker for a test.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import type { TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import type { Queue } from "mortarmq";
import { broker } from "./helpers.js";

export const pathOf = (file: string) => fileURLToPath(new URL(file, import.meta.url));

/** All processes of the command share its pipes. So `exit` resolves only when none is left. */
export function command(t: TestContext, queue: Queue, ...args: string[]) {
  return commandWith({}, t, queue, args);
}

export function commandWith(
  {
    nodeOptions = "--max-old-space-size=64",
    program = pathOf("../dist/worker.js"),
    url = broker.url,
    files = {} as Record<string, string>,
  },
  t: TestContext,
  queue: Queue,
  args: string[],
) {
  const cwd = mkdtempSync(`${tmpdir()}/mortarmq-command-`);
  for (const [name, text] of Object.entries(files)) writeFileSync(`${cwd}/${name}`, text);
  const env = {
    PATH: process.env.PATH,
    MORTARMQ_BIN: process.env.MORTARMQ_BIN,
    MORTARMQ_URL: url,
    QUEUE: queue.name,
    NODE_OPTIONS: nodeOptions,
  };
  const child = spawn(
    "sh",
    ["-c", 'ulimit -c 0; exec "$@"', "sh", process.execPath, program, ...args],
    { cwd, env },
  );
  const run = {
    child,
    cwd,
    output: "",
    exit: once(child, "close").then(([code, signal]) => code ?? signal),
  };
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (text) => (run.output += text));
  }
  t.after(() => {
    child.kill("SIGKILL");
    rmSync(cwd, { recursive: true, maxRetries: 5 });
  });
  return run;
}
