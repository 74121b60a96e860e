package tcp

import (
	"io"
	stdnet "net"
	"time"

	"github.com/mortarmq/mortarmq/net"
)

// Layer returns what is read and written in place of a socket, such as TLS over
// it. dialed is the address that was dialed, and empty for an accepted socket.
// Layer must not block: a handshake belongs into the first Read or Write.
// Opened is posted before it, so the program's limits for unauthenticated
// connections apply.
//
// Read and Write may block. So the reader keeps a buffer, a read that is under
// way is not paused, and all sends go through the queue.
type Layer func(socket stdnet.Conn, dialed string) io.ReadWriter

// layerBytes is the size of one read or write: a record of TLS.
const layerBytes = 16 << 10

// nextOfLayer is next for a connection with a layer.
func (r *reader) nextOfLayer() {
	c, n := r.c, r.c.network
	if r.buf == nil {
		r.buf = make([]byte, min(layerBytes, blockBytes))
	}
	// The read may block for ever, so it must hold neither a wake-up that
	// another reader needs nor memory of a budget. Its bytes wait in buf until
	// the budget has room.
	n.inbox.pauseReader(c)
	var k int
	k, r.err = c.layer.Read(r.buf)
	if k > 0 && !r.diverts(r.buf[:k]) {
		r.postCopy(r.buf[:k])
	}
}

// postCopy posts bytes that were read outside the budgets, as soon as these
// have room. They must fit into a block.
func (r *reader) postCopy(data []byte) {
	c, n := r.c, r.c.network
	for c.wantsBytes() {
		if stop, _ := n.inbox.reserveRead(c); !stop {
			b := n.blocks.get()
			r.unreported = n.inbox.postBytes(c, b, copy(b.data[:], data))
			return
		}
		n.inbox.awaitRoom(c)
	}
	n.inbox.pauseReader(c)
}

// wantsBytes reports whether bytes that were read are to be posted.
func (c *conn) wantsBytes() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.done && !c.discarding()
}

// endLayer ends the stream of a layer that marks its end.
func (c *conn) endLayer() {
	if l, ok := c.layer.(interface{ CloseWrite() error }); ok {
		l.CloseWrite() // the socket's stream ends in any case
	}
}

// extendLayerWrite gives the peer FlushMillis from now to take more.
func (c *conn) extendLayerWrite() {
	c.socket.SetWriteDeadline(time.Now().Add(net.FlushMillis * time.Millisecond))
}

// writeToLayer is write for a connection with a layer. A write that timed out
// cannot be continued. So a peer that takes nothing for FlushMillis ends the
// connection, also before Close.
func (w *writer) writeToLayer() error {
	c := w.c
	defer c.socket.SetWriteDeadline(time.Time{})
	defer w.watchAcked()()
	c.extendLayerWrite()
	for len(w.left) > 0 {
		n, err := c.layer.Write(w.left[:min(len(w.left), layerBytes)])
		if err != nil {
			c.socket.SetReadDeadline(time.Now().Add(net.DrainMillis * time.Millisecond))
			return err
		}
		w.left = w.left[n:]
		w.recordWritten(n)
	}
	return nil
}
