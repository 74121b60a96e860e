package tcp

import (
	"io"
	stdnet "net"
	"slices"

	"github.com/mortarmq/mortarmq/net"
)

// A diverted connection is served by its reader's goroutine, and never by the
// polling goroutine: see Options.Divert.

// Stream is a socket with its layer, if it has one. Read and Write block.
type Stream struct {
	stdnet.Conn // a *TCPConn
	// Layer is read and written in place of the socket. It may be nil.
	Layer io.ReadWriter
	// Internal becomes net.Event.Internal when the stream is adopted.
	Internal bool
}

// Read reads from the layer, or from the socket.
func (s Stream) Read(b []byte) (int, error) {
	if s.Layer != nil {
		return s.Layer.Read(b)
	}
	return s.Conn.Read(b)
}

// Write writes to the layer, or to the socket.
func (s Stream) Write(b []byte) (int, error) {
	if s.Layer != nil {
		return s.Layer.Write(b)
	}
	return s.Conn.Write(b)
}

// CloseWrite ends this side of the stream.
func (s Stream) CloseWrite() error {
	if l, ok := s.Layer.(interface{ CloseWrite() error }); ok {
		l.CloseWrite() // the socket's stream ends in any case
	}
	return s.Conn.(*stdnet.TCPConn).CloseWrite()
}

// Diversion may take over a connection, of which first holds the first bytes.
// It may use the stream, and block.
//
// If it calls detach, and that returns true, the stream is its own to close,
// and the program gets Closed. Otherwise the program gets first, and then what
// the Diversion has not read. Until detach the program may end the connection.
//
// A detached client counts twice for AcceptedMax until the Diversion returns:
// it is expected to have a second socket.
type Diversion func(first []byte, s Stream, detach func() bool)

// divertedSlots is how many connections a detached client counts as, for
// AcceptedMax.
const divertedSlots = 2

// diverts reports whether data, which was just read, is for a Diversion and
// must not be posted.
func (r *reader) diverts(data []byte) bool {
	c := r.c
	if c.offered {
		return false
	}
	c.offered = true
	divert := c.network.options.Divert
	if divert == nil || c.plane == net.PlaneDialed {
		return false
	}
	if r.diversion = divert(c.plane, data); r.diversion == nil {
		return false
	}
	r.first = slices.Clone(data)
	return true
}

// divert runs the Diversion. It reports whether that took the connection.
func (r *reader) divert() (detached bool) {
	c, n := r.c, r.c.network
	diversion, first := r.diversion, r.first
	r.diversion, r.first = nil, nil

	n.inbox.pauseReader(c) // other unauthenticated connections need not wait for this one
	diversion(first, Stream{Conn: c.socket, Layer: c.layer}, func() bool {
		detached = detached || c.detach()
		return detached
	})
	if !detached {
		r.postCopy(first)
	} else if c.plane == net.PlaneClient {
		n.holdSlots(-divertedSlots)
	}
	return detached
}

// detach ends the connection for the program, and leaves its socket open. It
// returns false if the program has begun to end it.
func (c *conn) detach() bool {
	c.mu.Lock()
	c.detached = !c.done && !c.closing && !c.writing
	detached := c.detached
	c.mu.Unlock()
	if !detached {
		return false
	}
	if c.plane == net.PlaneClient {
		c.network.holdSlots(divertedSlots)
	}
	c.finish(net.CauseEOF)
	return true
}

func (n *Network) holdSlots(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slots[net.PlaneClient].used += count
	n.mayAccept.Broadcast()
}

// Adopt makes s a connection of a client, as if a listener had accepted it from
// remote. It is not offered to Options.Divert. Adopt waits for a place, and
// closes s if the network is closed.
func (n *Network) Adopt(s Stream, remote string) {
	c := newConn(n, n.options.NextID(), net.PlaneClient)
	c.offered = true
	c.layer = s.Layer
	c.adoptedFrom, c.internal = remote, s.Internal
	if !n.awaitSlot(net.PlaneClient) || !n.register(c) {
		s.Close()
		return
	}
	go c.run(s.Conn.(*stdnet.TCPConn))
}
