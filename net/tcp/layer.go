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
// Opened is posted before it, so the program's limits for strangers apply.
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
	var k int
	k, r.err = c.layer.Read(r.buf)
	c.mu.Lock()
	discard := c.discarding()
	c.mu.Unlock()
	if k > 0 && !discard {
		b := n.blocks.get()
		r.unreported = n.inbox.postBytes(c, b, copy(b.data[:], r.buf[:k]))
	}
}

// writeToLayer is write for a connection with a layer. A write that timed out
// cannot be continued. So a peer that takes nothing for FlushMillis ends the
// connection, also before Close.
func (w *writer) writeToLayer() error {
	c := w.c
	defer c.socket.SetWriteDeadline(time.Time{})
	defer w.watchAcked()()
	for len(w.left) > 0 {
		c.socket.SetWriteDeadline(time.Now().Add(net.FlushMillis * time.Millisecond))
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
