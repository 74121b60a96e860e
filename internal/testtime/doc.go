// Package testtime keeps `go test ./...` within five minutes on two cores. Only
// tests import it.
//
// Tests that mostly wait overlap, and work that seldom finds more runs only if
// the variable MORTARMQ_LONG_TESTS is set, as it is every night.
package testtime
