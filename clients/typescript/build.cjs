// Builds the package as ESM and as CommonJS: node build.cjs [DIRECTORY]
// tsc adds the declarations, in DIRECTORY/types.
const { createHash } = require("node:crypto");
const { copyFileSync, mkdirSync, readFileSync, writeFileSync } = require("node:fs");
const { join, resolve } = require("node:path");
const { buildSync } = require("esbuild");

const outdir = resolve(process.argv[2] ?? join(__dirname, "dist"));
// The parser is bundled, because the thread's program cannot find packages.
const parser = require.resolve("http-parser-js");
/** @type {import("esbuild").BuildOptions} */
const common = {
  absWorkingDir: __dirname,
  bundle: true,
  platform: "node",
  target: "node26",
  packages: "external",
  external: ["*/parser.cjs"],
  alias: { "http-parser-js": parser },
};

/** @type {(file: string) => string} */
const bundle = (file) =>
  buildSync({ ...common, entryPoints: [file], write: false })
    .outputFiles.map(({ text }) => text)
    .join("");

// The thread's program is a string, because an application's bundler would leave a file behind.
const program = bundle("src/worker/thread-main.ts");
const id = createHash("sha256").update(program).update(bundle("src/index.ts")).digest("hex");
const { version } = JSON.parse(readFileSync(join(__dirname, "package.json"), "utf8"));
const define = {
  THREAD_PROGRAM: JSON.stringify(program),
  BUILD_ID: JSON.stringify(id),
  VERSION: JSON.stringify(version),
};

const entryPoints = {
  index: "src/entry.ts",
  testing: "src/testing.ts",
  nestjs: "src/nestjs.ts",
  ai: "src/ai.ts",
  browser: "src/browser.ts",
};
buildSync({ ...common, entryPoints, define, outdir, format: "esm" });
buildSync({
  ...common,
  entryPoints,
  define,
  outdir,
  format: "cjs",
  outExtension: { ".js": ".cjs" },
});
// It stays a file of its own, so that only a process with workflows loads the packages behind it.
buildSync({
  ...common,
  entryPoints: ["src/workflows/parser.cts"],
  outfile: join(outdir, "parser.cjs"),
});
const command = { worker: "src/command/main.ts", "worker-process": "src/command/child-main.ts" };
buildSync({ ...common, entryPoints: command, define, outdir, format: "esm" });
copyFileSync(join(parser, "../LICENSE.md"), join(outdir, "LICENSE.http-parser-js.md"));

// Both formats share their declarations, or a Client of one would not be a Client of the other.
mkdirSync(join(outdir, "types"), { recursive: true });
writeFileSync(join(outdir, "types/package.json"), '{ "type": "commonjs" }\n');
for (const name of Object.keys(entryPoints)) {
  writeFileSync(join(outdir, `${name}.d.ts`), `export * from "./types/${name}.js";\n`);
}
