// Package manual has only tests. They run the commands of the README and the
// manual in bash, against the real programs.
//
// A command runs as its page has it, except for what would collide with a
// developer's broker or take minutes:
//
//   - Each port of the manual becomes a free one, also the defaults.
//   - The working directory and the home directory are temporary.
//   - `go run` and `go build` use programs that were built once.
//   - Where a reader would wait for a broker, the test waits.
//
// A block of a page that no session uses fails the test, and so does a session
// that names a block which is gone. Commands that a page only mentions are
// checked against the programs' help.
package manual
