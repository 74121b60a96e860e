// Package nettest is the conformance suite for implementations of package net.
// [Run] checks each numbered invariant of that contract on a pair of networks.
// The tests of net/tcp and of the simulated network run it.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// The suite measures no speed and injects no network failures. The simulated
// network has tests of its own for failures.
package nettest
