// Package testtime keeps `go test ./...` short. Only tests import it.
//
// Long sweeps, models and lists of scenarios run only a sample of their cases,
// unless MORTARMQ_ALL_CASES is set, as it is by `.ci/run`.
//
// Tests that mostly wait overlap. Those that take many seconds need the
// variable MORTARMQ_SLOW_TESTS, which `.ci/run full` sets, and never run with
// -short unless they only wait. Work that seldom finds more needs
// MORTARMQ_LONG_TESTS, which is set every night.
package testtime
