package tcp

import (
	"time"

	"github.com/mortarmq/mortarmq/net"
)

const (
	coalesceBytes = blockBytes // up to this total, the sends of a Submit are copied together
	iovecsMax     = 1024       // buffers in one writev
	keptSendsMax  = 64         // larger lists of sends are not kept for the next Submit
)

// sendBatch collects what one Submit sends, per connection, and writes it. Only
// the polling goroutine uses it.
type sendBatch struct {
	conns        []*conn // connections with collected sends
	blocks       *blockPool
	scratch      *block // where small sends are copied together, held during a Submit
	tryWriteFunc func(fd uintptr) bool
	vector       [][]byte // reused memory for bufs
	bufs         [][]byte // what tryWrite has left to write
	err          error
}

func (s *sendBatch) init(blocks *blockPool) { s.blocks, s.tryWriteFunc = blocks, s.tryWrite }

func (s *sendBatch) add(c *conn, data []byte) {
	if len(data) == 0 || !c.openedPolled {
		return
	}
	c.gathered = append(c.gathered, data)
	if !c.inBatch {
		c.inBatch = true
		s.conns = append(s.conns, c)
	}
}

func (s *sendBatch) flushAll() {
	for i, c := range s.conns {
		s.flush(c)
		c.inBatch = false
		s.conns[i] = nil
	}
	s.conns = s.conns[:0]
	if s.scratch != nil {
		s.blocks.put(s.scratch)
		s.scratch = nil
	}
}

// flush writes the collected sends of c, or queues them if c has a writer
// (invariant 3).
func (s *sendBatch) flush(c *conn) {
	if len(c.gathered) == 0 {
		return
	}
	c.mu.Lock()
	switch {
	case c.done || c.closing || c.writeBroken || c.socket == nil:
		c.mu.Unlock()
	case c.writing:
		c.enqueue(c.gathered)
		c.mu.Unlock()
	default:
		// Only Submit starts writers, so none can appear while this goroutine
		// writes.
		c.mu.Unlock()
		s.write(c)
	}
	clear(c.gathered)
	c.gathered = c.gathered[:0]
	if cap(c.gathered) > keptSendsMax {
		c.gathered = nil
	}
}

// write writes what the socket takes at once, queues the rest and starts a
// writer for it.
func (s *sendBatch) write(c *conn) {
	total := 0
	for _, b := range c.gathered {
		total += len(b)
	}
	s.vector, s.err = append(s.vector[:0], c.gathered...), nil
	if len(c.gathered) > 1 && total <= coalesceBytes {
		if s.scratch == nil {
			s.scratch = s.blocks.get()
		}
		together := s.scratch.data[:0]
		for _, b := range c.gathered {
			together = append(together, b...)
		}
		s.vector = append(s.vector[:0], together)
	}
	s.bufs = s.vector
	var err error
	if c.layer == nil {
		err = c.raw.Write(s.tryWriteFunc)
	}
	if err == nil {
		err = s.err
	}
	if err != nil {
		c.writeFailed()
	} else if len(s.bufs) > 0 {
		c.mu.Lock()
		if !c.done {
			c.enqueue(s.bufs)
			c.writing = true
			c.network.tasks.Go(c.writeQueue)
		}
		c.mu.Unlock()
	}
	clear(s.vector)
	s.bufs = nil
}

// enqueue copies bufs to the end of the queue. c.mu is held.
func (c *conn) enqueue(bufs [][]byte) {
	for _, b := range bufs {
		c.pending = append(c.pending, b...)
		c.queued += len(b)
	}
	c.postProgress()
}

// progressFilter hides the progress of small sends where all sends go through
// the queue. Those that the system takes at once are not worth an event, and
// are no sign of life of the peer.
type progressFilter struct{ begun bool }

// smallQueueBytes is the longest queue that progressFilter hides.
const smallQueueBytes = 16 << 10

func (t *progressFilter) allows(queued int) bool {
	t.begun = t.begun || queued > smallQueueBytes
	tell := t.begun
	t.begun = tell && queued > 0
	return tell
}

// postProgress reports how much is queued. c.mu is held (invariant 4).
func (c *conn) postProgress() {
	if (c.layer != nil || !writesAtOnce) && !c.progressFilter.allows(c.queued) {
		return
	}
	c.network.inbox.post(c, net.Event{Kind: net.EventProgress, Queued: c.queued})
}

// writeQueue runs the writer: it writes the queue and ends when the queue is
// empty.
func (c *conn) writeQueue() {
	w := writer{c: c, lastMove: c.network.now()}
	write := w.write
	if c.layer != nil {
		write = w.writeToLayer
	}
	var spare []byte
	for {
		c.mu.Lock()
		if c.done || c.writeBroken || len(c.pending) == 0 {
			w.end() // from here on, Submit writes itself
			c.writing = false
			c.pending = nil
			closing := c.closing && !c.writeBroken
			c.mu.Unlock()
			if closing {
				c.endLayer()
				c.halfClose()
			}
			return
		}
		w.left = c.pending
		c.pending = spare[:0]
		c.mu.Unlock()
		spare = w.left
		if err := write(); err != nil {
			c.writeFailed()
		}
	}
}

// writer is the state of a connection's writing goroutine.
type writer struct {
	c        *conn
	left     []byte    // what remains of the part of the queue that is being written
	lastMove time.Time // when a byte was last seen to leave the queue or to reach the peer; guarded by c.mu
	written  int64     // bytes that have left the queue; guarded by c.mu
	wait     writeWait
}

// progressInterval is how often a blocked writer checks for progress (package
// net, invariant 7).
const progressInterval = net.ProgressMillis * time.Millisecond / 2

// recordWritten records that n bytes have left the queue. n is 0 if the peer
// took bytes that had left it before.
func (w *writer) recordWritten(n int) {
	c, now := w.c, w.c.network.now()
	if c.layer != nil {
		c.extendLayerWrite()
	}
	c.mu.Lock()
	w.lastMove = now
	w.written += int64(n)
	if !c.done {
		c.queued -= n
		c.postProgress()
	}
	c.mu.Unlock()
}

// flushTimedOut reports whether Close has waited FlushMillis for the peer to
// take anything.
func (c *conn) flushTimedOut(moved time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if moved.Before(c.closeAsked) {
		moved = c.closeAsked
	}
	return c.closing && c.network.now().Sub(moved) >= net.FlushMillis*time.Millisecond
}

// writeFailed gives up writing. The reader goes on: it delivers what the peer
// sent before the failure, then finds the end of the stream. If the connection
// is paused, it discards those bytes.
func (c *conn) writeFailed() {
	c.mu.Lock()
	c.writeBroken = true
	c.pending, c.queued = nil, 0
	readEnded := c.readEnded
	c.changed.Broadcast()
	c.mu.Unlock()
	if readEnded {
		c.finish(net.CauseLocal)
	}
}
