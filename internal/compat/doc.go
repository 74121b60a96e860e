// Package compat checks this tree against every release: what a program
// imported, what a script read and what a broker stored must keep working.
// Additions pass. The package consists of tests, and of the code that packs
// data directories.
//
// testdata has the records:
//
//	releases.txt                  the commit and format version of each release
//	records/COMMIT/api.txt        the declarations of every importable package
//	records/COMMIT/interface.txt  commands, flags, columns, JSON, keys, routes
//	                              and metrics
//	records/COMMIT/plans.txt.gz   plans of the simulator
//	records/COMMIT/python.txt     the public API of each library, as the
//	records/COMMIT/typescript.txt scripts in the directory libraries print it
//	stored/COMMIT/                a data directory, a backup, a bucket, a voter
//	                              with its standby, that standby after its
//	                              promotion, a dropped result; and the workflows
//	                              and outbox rows of orders/
//	orders/, saga/, shipments/    applications that use the libraries
//	frozen.txt                    the hashes of all stored data in the tree
//	exports.txt                   what machinery exports since the last release
//
// Only the last release has whole text records. An earlier one has NAME.diff,
// the difference from the release after it, and the tests rebuild the whole.
// `go test ./internal/compat -run Records -whole DIR` writes them all out.
//
// No record is edited by hand. These commands add those of a new release:
//
//	go test ./internal/compat -run Renew -release COMMIT
//	bash .ci/clients record_api record_stored
//
// The libraries are checked by `.ci/clients api stored upgrade`, so the other
// tests need only Go.
//
// Some tests run the programs of the releases. They build them from the history
// of git, and are skipped without it, and with -short. The programs are kept in
// the user's cache directory, under mortarmq.
package compat
