//go:build !(linux || darwin) || portable

package tcp

import (
	stdnet "net"
	"time"
)

// pieceBytes is the size of one write. Each write that returns is progress.
const pieceBytes = 16 << 10

// refusalTimeout bounds how long a refused peer may hold up the accept loop.
const refusalTimeout = 5 * time.Millisecond

// bufferBytes is the size of the socket's write buffer. With a larger one the
// system might report no progress for long, because it takes more only when
// much of the buffer is free.
const bufferBytes = 256 << 10

func setSocketOptions(socket *stdnet.TCPConn) {
	socket.SetWriteBuffer(bufferBytes) // on failure the system's default works too
}

// writesAtOnce says that all sends go through the queue.
const writesAtOnce = false

// tryWrite writes nothing, because a write might wait. The writer does it.
func (s *sendBatch) tryWrite(uintptr) bool { return true }

// writeWait watches a blocked write with a timer, so that Close can give up on
// the peer. A write deadline would not do: not every system reports how much a
// write that timed out has written.
type writeWait struct {
	writing bool        // guarded by c.mu
	watch   *time.Timer // guarded by c.mu
}

// watchAcked does nothing: with a small buffer each write shows progress.
func (*writer) watchAcked() (stop func()) { return func() {} }

// write writes w.left and waits for the socket as needed.
func (w *writer) write() error {
	c := w.c
	c.mu.Lock()
	w.wait.writing = true
	w.wait.watch = time.AfterFunc(progressInterval, w.watch)
	c.mu.Unlock()
	defer w.stopWatch()
	for len(w.left) > 0 {
		n, err := c.socket.Write(w.left[:min(len(w.left), pieceBytes)])
		if err != nil {
			return err
		}
		w.left = w.left[n:]
		w.recordWritten(n)
	}
	return nil
}

// watch runs every progressInterval during a write. It reports a short queue
// that is blocked, and ends a connection whose Close has waited too long.
func (w *writer) watch() {
	c := w.c
	c.mu.Lock()
	writing, moved := w.wait.writing, w.lastMove
	if writing {
		w.wait.watch.Reset(progressInterval)
		if !c.progressFilter.begun && c.queued > 0 {
			c.progressFilter.begun = true
			c.postProgress()
		}
	}
	c.mu.Unlock()
	if writing && c.flushTimedOut(moved) {
		c.abort()
	}
}

// stopWatch ends the watch.
func (w *writer) stopWatch() {
	w.c.mu.Lock()
	w.wait.writing = false
	w.wait.watch.Stop()
	w.c.mu.Unlock()
}

// end has nothing to undo.
func (w *writer) end() {}

// writeRefusal writes the refusal to a new socket and reads what the peer has
// sent. It waits for refusalTimeout at most.
func writeRefusal(socket *stdnet.TCPConn, refusal, into []byte) {
	socket.SetDeadline(time.Now().Add(refusalTimeout))
	// On an error the peer has gone and there is nothing to tell it.
	socket.Write(refusal)
	socket.Read(into)
}
