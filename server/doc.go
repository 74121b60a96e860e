// Package server assembles a broker from its configuration: the node, its
// driver, the admin port and the HTTP port. Both the program mortarmqd and
// package broker use it, so each configuration key has the same effect in both.
//
// It changes no process-wide state. Signals, the limit on open files and the
// runtime's settings are left to the program.
package server
