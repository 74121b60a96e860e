// Package compat holds this tree to the last release: what a program imported,
// what a script read and what a broker stored must keep working. Additions
// pass. It consists of tests, and of the archives that keep data directories.
//
// testdata has the records of that release:
//
//	release.txt    its commit
//	api.txt        the declarations of every package that can be imported
//	interface.txt  commands, flags, columns, JSON, keys, routes and metrics
//	plans.txt.gz   plans of the simulator
//	stored/        a data directory and a backup of each release
//	frozen.txt     the hashes of stored data, wherever it is in the tree
//
// No record is edited by hand. This command makes all of them from a commit:
//
//	go test ./internal/compat -run Renew -release COMMIT
//
// Some tests run the programs of the release. They build them from the history
// of git, and are skipped without it, and with -short. The programs are kept in
// the user's cache directory, under mortarmq.
package compat
