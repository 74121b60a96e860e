package tcp

import (
	"time"

	"github.com/mortarmq/mortarmq/net"
)

const (
	coalesceBytes = blockBytes // up to this total, a connection's sends in one Submit are copied into one buffer
	iovecsMax     = 1024       // the most buffers in one writev
	keptSendsMax  = 64         // a conn.gathered slice with a larger capacity is not reused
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

// write writes as much of c's collected sends as the socket accepts without
// blocking. It queues any rest, and starts a writer goroutine for it.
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

// enqueue copies bufs to the end of the send queue. The caller must hold c.mu.
func (c *conn) enqueue(bufs [][]byte) {
	for _, b := range bufs {
		c.pending = append(c.pending, b...)
		c.queued += len(b)
	}
	c.postProgress()
}

// progressFilter suppresses EventProgress for small sends on connections whose
// sends all go through the queue: those with a Layer, and all in the portable
// build. The kernel usually accepts a small send immediately, so an event would
// be wasted, and would not show that the peer is alive.
type progressFilter struct{ begun bool }

// smallQueueBytes is the queue length up to which progressFilter suppresses
// EventProgress. Once a queue has exceeded it, progress is reported until the
// queue is empty.
const smallQueueBytes = 16 << 10

func (t *progressFilter) allows(queued int) bool {
	t.begun = t.begun || queued > smallQueueBytes
	tell := t.begun
	t.begun = tell && queued > 0
	return tell
}

// postProgress posts an EventProgress with the length of the send queue. The
// caller must hold c.mu (invariant 4).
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
			w.end() // from here on, Submit may write to the socket directly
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

// recordWritten records that n bytes have left the send queue, and reports the
// progress. n is 0 if the only progress is that the peer has acknowledged bytes
// from the socket's buffer.
func (w *writer) recordWritten(n int) {
	c := w.c
	if c.layer != nil {
		c.extendLayerWrite()
	}
	c.mu.Lock()
	w.lastMove = c.network.now()
	w.written += int64(n)
	if !c.done {
		c.queued -= n
		c.postProgress()
	}
	c.mu.Unlock()
}

// flushTimedOut reports whether c is closing, and FlushMillis have passed since
// both the Close request and moved, the time of the last progress.
func (c *conn) flushTimedOut(moved time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if moved.Before(c.closeAsked) {
		moved = c.closeAsked
	}
	return c.closing && c.network.now().Sub(moved) >= net.FlushMillis*time.Millisecond
}

// writeFailed stops writing after an error, and drops the send queue. The
// reader continues: it delivers what the peer sent before the failure, and then
// detects the end of the stream. If the connection is paused, it discards those
// bytes.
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
