// Package server assembles a broker from its configuration: the node, its
// driver, the admin port and the HTTP port. The program mortarmqd and package
// broker both run what it assembles, so a key of the configuration has the same
// effect in both.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// It leaves the process alone: signals, the limit of open files and the
// runtime's settings belong to the program.
package server
