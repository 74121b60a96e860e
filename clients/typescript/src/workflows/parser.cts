// Loads the parser at its first use. This file is CommonJS in both builds, because only `require`
// is lazy, synchronous and also understood by an application's bundler.
export = (): Pick<typeof import("acorn"), "parse"> &
  Pick<typeof import("eslint-scope"), "analyze"> => ({
  parse: require("acorn").parse,
  analyze: require("eslint-scope").analyze,
});
