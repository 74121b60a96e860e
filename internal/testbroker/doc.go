// Package testbroker runs a node inside a test, on a real disk and real
// sockets. Only tests import it.
//
// It is for tests that need the driver or a node.Config. A test that only needs
// a broker to talk to uses broker/brokertest.
package testbroker
