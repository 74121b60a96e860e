//go:build (linux || darwin) && !portable

package tcp

import (
	"io"

	"golang.org/x/sys/unix"
)

// readWait holds ready as a function value, made once per reader.
type readWait struct{ ready func(fd uintptr) bool }

func (r *reader) begin() { r.wait.ready = r.ready }

// next waits until there is something to read and reads it. It returns false if
// this side has closed the socket.
func (r *reader) next() bool { return r.c.raw.Read(r.wait.ready) == nil }

// ready reads until the socket is empty. It is called by the runtime's poller:
// returning false waits until the socket is readable again, and no block is
// held meanwhile. Returning true ends the wait, because of an error, a stop, or
// bytes to report.
//
// A short read does not mean that the socket is empty. The end of the stream
// may follow, and the poller reports each change only once.
func (r *reader) ready(fd uintptr) bool {
	c, n := r.c, r.c.network
	for {
		stop, discard, reserved := r.checkBeforeRead()
		if stop {
			return true
		}
		b := n.blocks.get()
		k, err := readSocket(fd, b.data[:])
		diverted := k > 0 && !discard && r.diverts(b.data[:k])
		if k > 0 && !discard && !diverted {
			r.unreported = n.inbox.postBytes(c, b, k) || r.unreported
			if r.unreported && k < blockBytes {
				return true // there is probably no more
			}
			continue
		}
		n.blocks.put(b)
		if reserved {
			n.inbox.cancelRead(c)
		}
		switch {
		case diverted:
			return true
		case k > 0 || err == unix.EINTR:
		case err == unix.EAGAIN:
			return r.unreported
		case err == nil:
			r.err = io.EOF
			return true
		default:
			r.err = err
			return true
		}
	}
}
