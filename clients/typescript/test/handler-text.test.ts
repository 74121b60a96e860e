// The checks that read a handler's text give one verdict, however the handler is written or built.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { buildSync, transformSync, type TransformOptions } from "esbuild";
import { App } from "mortarmq";
import { correct, lossy, unawaited } from "./handler-texts.js";

const quiet = { warn() {}, error() {}, info() {}, debug() {} };
const one = () => 1;
const api = {
  ...Object.fromEntries(["save", "mail", "id", "login", "remove", "set"].map((key) => [key, one])),
  insert: (doc: { id?: number }) => (doc.id = 1),
  update: () => ({ set: one }),
  connect: () => ({ query: one, close() {} }),
  stream: Readable.from,
  pool: (items: number[]) => ({ map: (run: () => unknown) => Promise.all(items.map(run)) }),
};

const arrow = (body: string) => `async (args, job) => { ${body} }`;
const method = (body: string) =>
  `new (class { #own; async run(args, job) { this?.#own; ${body} } })().run`;
const builds: Record<string, [typeof arrow, TransformOptions?]> = {
  plain: [arrow],
  minified: [arrow, { minify: true }],
  "a minified method": [method, { minify: true }],
  "lowered, with its names kept": [arrow, { target: "es2019", keepNames: true }],
};

for (const [build, [wrap, options]] of Object.entries(builds)) {
  let effects = 0;
  const run = async (body: string) => {
    const source = `give((api, logger, effect, charges) => ${wrap(body)})`;
    const app = new App({ logger: quiet });
    const code = options ? transformSync(source, options).code : source;
    let handler!: (args: object) => unknown;
    new Function("give", code)(
      (make: Function) => (handler = make(api, quiet, () => ++effects, 0)),
    );
    const task = app.task("main", {}, handler);
    using recorder = app.testing();
    const handle = await task.publish({});
    await recorder.drain();
    await handle.result();
  };
  /** Lists the handlers that end otherwise than `expected`. */
  const misjudged = async (handlers: Record<string, string>, expected: RegExp) => {
    const wrong = [];
    for (const [name, body] of Object.entries(handlers)) {
      const outcome = await run(body).then(() => "done", String);
      if (!expected.test(outcome)) wrong.push(`${name}: ${outcome}`);
    }
    return wrong;
  };

  test(`correct handlers finish: ${build}`, async () => {
    assert.deepEqual(await misjudged(correct, /^done$/), []);
  });

  test(`a replay is held if it skips a step that changes a variable: ${build}`, async () => {
    assert.deepEqual(await misjudged(lossy, /has changed its outer variable "/), []);
  });

  test(`a missing await fails before the first effect: ${build}`, async () => {
    assert.deepEqual(await misjudged(unawaited, /lacks an await/), []);
    assert.equal(effects, 0);
  });

  test(`the error names the call that lacks an await: ${build}`, async () => {
    await assert.rejects(run(unawaited["a function"]!), /of ask\("approve"\) as its result/);
    await assert.rejects(run(unawaited.dropped!), /drops the promise of wait\("cool"\)/);
    await assert.rejects(run(unawaited["a dropped group"]!), /promise of step\("a"\)/);
    await assert.rejects(run(unawaited.filter!), /filter does not await step\(\.\.\.\)/);
  });
}

test("only a sure change stops a workflow that began before its handler was checked", async () => {
  const wakeWith = async (body: string) => {
    const app = new App({ logger: quiet });
    const task = app.task("main", {});
    const deploy = (rest: string) =>
      task.handle(new Function(`return ${arrow(`await job.waitForSignal("go"); ${rest}`)}`)());
    const undeploy = deploy("");
    using recorder = app.testing();
    const handle = await task.publish();
    await recorder.drain();
    undeploy();
    deploy(body);
    await handle.signal("go");
    await recorder.drain();
    return await handle.result();
  };
  const untaken = `let state = "done";
    await job.step("check", () => { if (args?.isLate) state = "late" }); return state`;
  assert.equal(await wakeWith(untaken), "done");
  const group = `Promise.all([job.step("a", () => 1)]); return job.step("b", () => "done")`;
  assert.equal(await wakeWith(group), "done");
  await assert.rejects(wakeWith(lossy["its input"]!), /has changed its outer variable "lines"/);
});

const contents = `
  const [{ App }, { cache }] = [LIBRARY, require("node:module").createRequire(process.execPath)];
  const hasParser = () => Object.keys(cache).some((file) => file.includes("acorn"));
  const app = new App({ logger: { warn() {}, error() {} } });
  const plain = app.task("plain", {}, (_, job) => job.id);
  const lossy = app.task("lossy", {}, async (_, job) => { ${lossy["a list"]} });
  const recorder = app.testing();
  const run = async (task) => (await task.publish({}), recorder.drain());
  run(plain).then(() => console.log(hasParser())).then(() => run(lossy))
    .catch((error) => console.log(hasParser(), /outer variable/.test(error)));`;
const cwd = import.meta.dirname;

for (const format of ["esm", "cjs"] as const) {
  const program =
    format === "cjs"
      ? contents.replace("LIBRARY", 'require("mortarmq")')
      : `import * as library from "mortarmq"; import * as modules from "node:module";` +
        contents.replace("LIBRARY", "library").replace('require("node:module")', "modules");

  test(`only a handler with steps loads the parser: ${format}`, () => {
    const type = `--input-type=${format === "esm" ? "module" : "commonjs"}`;
    const output = execFileSync(process.execPath, [type], { cwd, input: program });
    assert.equal(String(output), "false\ntrue true\n");
  });

  test(`a minified bundle has the parser: ${format}`, () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "bundle-"));
    const outfile = join(directory.path, format === "esm" ? "app.mjs" : "app.cjs");
    const stdin = { contents: program, resolveDir: cwd };
    buildSync({ stdin, outfile, format, bundle: true, minify: true, platform: "node" });
    assert.equal(String(execFileSync(process.execPath, [outfile])), "false\nfalse true\n");
  });
}
