// Package dev runs what a developer needs on one machine: a broker, perhaps a
// relay, and a command such as a worker (docs/reference/dev.md). The dev
// commands of the Python and TypeScript libraries run themselves under it.
//
// Invariants:
//
//  1. The broker's addresses come from the log of the process that was started
//     here. Whatever else answers on a port is never taken for it.
//  2. When one part ends, all end, the broker last. So the command does not go
//     on with another broker that takes the port later.
//  3. No process outlives this program. Package process sees to that.
//
// Reloading is left to the command, which knows its own source files.
package dev
