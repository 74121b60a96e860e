// Where the library looks for the broker. .ci/packages tries the real packages.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { startBroker } from "mortarmq/testing";

/** Writes a program that only tells where it is. */
function programIn(directory: string): void {
  mkdirSync(directory, { recursive: true });
  writeFileSync(`${directory}/mortarmqd`, `#!/bin/sh\necho in ${directory} >&2`, { mode: 0o700 });
}

test("MORTARMQ_BIN wins over the package, and that over the PATH", async (t) => {
  const project = mkdtempSync(join(tmpdir(), "programs-"));
  t.after(() => rmSync(project, { recursive: true }));
  const server = `node_modules/@mortarmq/server-${process.platform}-${process.arch}`;
  process.chdir(project);
  process.env.PATH = "path";
  delete process.env.MORTARMQ_BIN;
  mkdirSync(server, { recursive: true });
  writeFileSync(`${server}/package.json`, "{}");
  await assert.rejects(startBroker(), /install the file mortarmq-server-/);

  programIn("path");
  await assert.rejects(startBroker(), /in path/);
  programIn(`${server}/bin`);
  await assert.rejects(startBroker(), /in node_modules/);
  process.env.MORTARMQ_BIN = "chosen";
  await assert.rejects(startBroker(), /MORTARMQ_BIN is "chosen"/);
  programIn("chosen");
  await assert.rejects(startBroker(), /in chosen/);
});
