// The library is installed one directory up.
module.exports = { outputFileTracingRoot: require("node:path").dirname(__dirname) };
