// Package disktest is the conformance suite for the contract in package disk.
// Run checks every invariant of the contract on an implementation. Both osdisk
// and the simulated disk pass it, so a broker that works on one works on the
// other.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The suite does not test speed or the behaviour of a failing device. The
// simulated disk has its own tests for failures.
package disktest
