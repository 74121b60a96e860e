// Package acked reports whether the peer's system has acknowledged what was
// written to a TCP connection.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A program that shuts a connection down needs this, because the end of the
// peer's stream does not tell it. If the peer closes before the last bytes
// reach it, its system answers them with a reset, and that may arrive after the
// end of the stream.
//
// Only Linux reports acknowledgements. On other systems, and for connections
// that are not TCP, [Wait] returns true at once.
//
// An acknowledgement does not mean that the peer's program has read the bytes.
// But a program that closes a connection with unread bytes causes a reset. So
// an acknowledgement together with the end of the peer's stream is the
// strongest statement that TCP allows.
package acked

import (
	"context"
	stdnet "net"
	"syscall"
	"time"
)

// checkInterval is how often Wait asks the system, which sends no notification.
const checkInterval = 2 * time.Millisecond

// Wait waits until the peer's system has acknowledged everything that was
// written to c, which may be a TLS connection. It returns false if the
// connection is reset before that, or if ctx ends.
func Wait(ctx context.Context, c stdnet.Conn) bool {
	if secure, ok := c.(interface{ NetConn() stdnet.Conn }); ok {
		c = secure.NetConn()
	}
	sock, ok := c.(syscall.Conn)
	if !ok {
		return true
	}
	raw, err := sock.SyscallConn()
	if err != nil {
		return true
	}
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		left, broken := unacked(raw)
		if broken || left == 0 {
			return !broken
		}
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
}
