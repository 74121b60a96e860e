package session

import (
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// Capacities of new output buffers in bytes: for answers, and for messages.
const (
	bufferSmall = 512
	bufferLarge = 64 << 10
)

// buffers lends output buffers to connections. A buffer that is sent at the end
// of a turn comes back in the next turn: by then the network has copied what it
// could not write.
//
// Invariant 1: keptBytes is the sum of the capacities in small and large.
type buffers struct {
	small     [][]byte
	large     [][]byte
	sent      [][]byte // in the last turn
	keptBytes int
}

// take returns a kept buffer of the list with room for n bytes, or nil.
func (b *buffers) take(list *[][]byte, n int) []byte {
	last := len(*list) - 1
	if last < 0 || cap((*list)[last]) < n {
		return nil
	}
	buf := (*list)[last]
	(*list)[last] = nil
	*list = (*list)[:last]
	b.keptBytes -= cap(buf)
	assert(b.keptBytes >= 0, "buffers invariant 1: less than nothing is kept")
	return buf
}

// put keeps a buffer for later, unless it is too large or enough are kept.
func (b *buffers) put(buf []byte) {
	if cap(buf) == 0 || cap(buf) > keptBufferBytesMax || b.keptBytes+cap(buf) > keptBytesMax {
		return
	}
	b.keptBytes += cap(buf)
	if cap(buf) < bufferLarge {
		b.small = append(b.small, buf[:0])
	} else {
		b.large = append(b.large, buf[:0])
	}
}

// reclaim takes back what the last turn sent.
func (b *buffers) reclaim() {
	for i, buf := range b.sent {
		b.sent[i] = nil
		b.put(buf)
	}
	b.sent = b.sent[:0]
}

// output returns the connection's output of this turn, to append to. The caller
// stores the result in c.out.
func (c *conn) output() []byte {
	if c.out == nil {
		if c.unwritten == 0 {
			c.noticeBytes = 0 // nothing waits that was sent before
		}
		b := &c.conns.buffers
		if c.out = b.take(&b.small, 0); c.out == nil {
			c.out = make([]byte, 0, bufferSmall)
		}
		c.flushLater()
	}
	return c.out
}

// reserve makes room for n more bytes in the connection's output, which may
// become large.
func (c *conn) reserve(n int) {
	need := len(c.out) + n
	if need <= cap(c.out) {
		return
	}
	b := &c.conns.buffers
	buf := b.take(&b.large, need)
	if buf == nil {
		buf = make([]byte, 0, max(need, 2*cap(c.out), bufferLarge))
	}
	buf = append(buf, c.out...)
	b.put(c.out)
	c.out = buf
}

// outputFull reports whether the connection has enough to send for now.
func (c *conn) outputFull() bool {
	return c.unwritten > pauseUnwrittenBytes || len(c.out) > pauseUnwrittenBytes
}

// countQueue brings connections.queueBytes up to date.
func (c *conn) countQueue() {
	switch before := c.queueBytes; {
	case c.unwritten == 0:
		c.conns.queueBytes -= before
		c.queueBytes = 0
		c.dropUnread()
	case c.unwritten > before:
		c.conns.queueBytes += c.unwritten - before
		c.queueBytes = c.unwritten
		c.limitUnread(before)
	}
}

// maySend reports whether the output of all connections leaves room for a
// message of this one. A client that reads is always sent small messages.
func (c *conn) maySend(size int) bool {
	return !c.conns.scarce() || c.unwritten+len(c.out)+size <= scarceOutputBytes
}

// scarce reports whether Config.OutputBytes is used up.
func (cs *connections) scarce() bool { return cs.queueBytes+cs.servedBytes >= cs.cfg.OutputBytes }

// countServed counts n bytes of MSG frames that were appended to the output.
func (c *conn) countServed(n int) {
	cs := c.conns
	if cs.scarce() {
		cs.scarcePeak = max(cs.scarcePeak, c.unwritten+len(c.out))
	} else {
		c.unread.freeUntil = cs.unread.turn + reportTurns
	}
	cs.servedBytes += n
}

// sendNotice appends a NOTICE to the output. NOTICEs are sent unasked. A member
// that keeps itself alive, reads nothing, and has other members come and go
// would make them grow. Beyond noticeBytesMax its connection counts as one that
// has read nothing for as long as it may. What was sent before the last time
// that nothing was unwritten does not count (see output).
func (c *conn) sendNotice(m *wire.Notice) {
	if c.state == connClosing {
		return
	}
	before := len(c.out)
	c.out = m.Append(c.output())
	c.limitNotices(len(c.out) - before)
}

// limitNotices counts n bytes of NOTICEs.
func (c *conn) limitNotices(n int) {
	if c.noticeBytes += n; c.noticeBytes > noticeBytesMax && c.unwritten > 0 {
		c.progressAt = c.conns.now.Add(-slowOutputTimeout)
		c.checkBy(c.conns.now)
	}
}

// TextTooMany is the text of the BACKPRESSURE that a connection beyond the
// limit gets.
const TextTooMany = "this broker has reached its limit of connections: back off and try again"

// flush appends to out what connections send, close and pause: one Send each.
func (cs *connections) flush(out []net.Request) []net.Request {
	for _, id := range cs.shutOut {
		out = append(out, net.Request{Kind: net.RequestClose, Conn: id})
	}
	cs.shutOut = cs.shutOut[:0]
	for _, id := range cs.turnedAway {
		buf := wire.AppendErr(nil, wire.CodeBackpressure, wire.OpNone, TextTooMany)
		out = append(out, net.Request{Kind: net.RequestSend, Conn: id, Data: buf}, net.Request{Kind: net.RequestClose, Conn: id})
	}
	cs.turnedAway = cs.turnedAway[:0]
	for _, c := range cs.toFlush {
		if c.inFlush { // else it has closed since
			out = c.flush(out)
		}
	}
	cs.toFlush = cs.toFlush[:0]
	cs.servedBytes = 0
	cs.unread.turn++
	return out
}

// flush appends what one connection has for the network.
func (c *conn) flush(out []net.Request) []net.Request {
	c.inFlush = false
	assert(c.hold != 0 || c.held == nil || c.state != connReady, "conn invariant 1: input is held for no reason")
	if c.wantAdmit {
		out = append(out, net.Request{Kind: net.RequestAdmit, Conn: c.id})
		c.wantAdmit = false
	}
	b := &c.conns.buffers
	if len(c.out) > 0 {
		out = append(out, net.Request{Kind: net.RequestSend, Conn: c.id, Data: c.out})
		b.sent = append(b.sent, c.out)
	} else {
		b.put(c.out)
	}
	c.out = nil
	switch {
	case c.wantAbort:
		out = append(out, net.Request{Kind: net.RequestAbort, Conn: c.id})
		c.wantAbort, c.wantClose = false, false
	case c.wantClose:
		out = append(out, net.Request{Kind: net.RequestClose, Conn: c.id})
		c.wantClose = false
	case c.state != connClosing:
		out = c.pause(out)
	}
	return out
}

// pause stops or resumes reading where that has changed.
func (c *conn) pause(out []net.Request) []net.Request {
	want := c.state == connReady && (c.hold&(holdLimit|holdOutput|holdStop|holdRoom) != 0 || c.hold != 0 && len(c.held) > pauseHeldBytes)
	switch {
	case want && !c.paused:
		out = append(out, net.Request{Kind: net.RequestPauseRead, Conn: c.id})
	case !want && c.paused:
		out = append(out, net.Request{Kind: net.RequestResumeRead, Conn: c.id})
	}
	c.paused = want
	return out
}
