package conn

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/work"
)

// The size of the window. A PUB weighs its bytes and requestWeight, so the
// window bounds both the number of PUBs and their bytes.
const (
	requestWeight = 4 << 10
	// windowBytes holds about 1600 PUBs of 1 KiB. A group gets up to 1024 jobs
	// for each commit, and so about as much of the node as all publishers.
	windowBytes = 8 << 20
	// connWindowBytes is what a connection may have, however full the window
	// is. So no publisher starves.
	connWindowBytes = windowBytes / 128
	// windowCommit is the time of a commit for which windowBytes is enough. A
	// slower disk or a distant follower needs more in flight. It is far above a
	// usual commit: an epoch that begins under a flood sees no fast one.
	windowCommit = 20 * clock.Millisecond
	// windowLinger is how long the window applies after a consumer's last op.
	windowLinger = clock.Second
)

// window bounds the PUBs in the log's queue while consumers work (broker.md,
// "Publishers and consumers share the log"). Each lease and each ack waits for
// all PUBs before it, so a long queue slows consumers down.
//
// A connection is not read while its own requests weigh more than is left of
// the window. That is the dynamic threshold of Choudhury and Hahne: busy
// connections get equal parts. Its own answers end the wait, so it needs no
// list and no timer.
type window struct {
	used    int            // weight of the PUBs without an outcome
	until   clock.Instant  // when it ceases to apply
	fastest clock.Duration // the shortest commit of this leader epoch, or 0
}

// OnCommitted is called when an op is applied, with the time since its write.
func (p *Pool) OnCommitted(took clock.Duration, ofConsumer bool) {
	w := &p.window
	if w.fastest == 0 || took < w.fastest {
		w.fastest = max(took, windowCommit)
	}
	if ofConsumer {
		w.until = p.now.Add(windowLinger)
	}
}

// HoldIfWindowFull is called after a PUB was proposed. It holds back the frames
// behind it if the connection has used up its part of the window.
func (c *Conn) HoldIfWindowFull() {
	// Held input takes memory, and too much of it closes connections.
	p := c.pool
	if c.exceedsWindow(1) && p.input.loose < p.Limits.InputBytes/2 {
		c.holdBack(holdWindow)
	}
}

// exceedsWindow reports whether the connection would have to wait with factor
// times its unanswered requests.
func (c *Conn) exceedsWindow(factor int64) bool {
	p := c.pool
	w := &p.window
	if p.now >= w.until {
		return false
	}

	// Tests that shorten turns get a smaller window too.
	scale := func(bytes int64) int64 {
		return bytes * int64(p.work.Limit()) / work.EntriesMax * w.fastest.Millis() / windowCommit.Millis()
	}
	own := factor * int64(c.unansweredBytes+c.ring.len()*requestWeight)
	return own > max(scale(connWindowBytes), scale(windowBytes)-int64(w.used))
}
