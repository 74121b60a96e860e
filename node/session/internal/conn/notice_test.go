package conn

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// pinged is an admitted connection whose owner answers every request with OK.
type pinged struct {
	Conn
	lastErr wire.Code
	closed  bool
}

func newPinged(t *testing.T) *pinged {
	const plenty = 1 << 30
	p := NewPool(Limits{MaxConnections: 1, InputBytes: plenty, OutputBytes: plenty, AnswerBytes: plenty}, new(work.Meter))
	c := new(pinged)
	p.Open(&c.Conn, 0, 1, c)
	if !c.Admit() {
		t.Fatal("the connection is not admitted")
	}
	return c
}

func (c *pinged) WriteAnswers() {
	for a := c.NextAnswer(); a != nil; a = c.NextAnswer() {
		if a.Kind == KindErr {
			c.lastErr = a.Code
			c.PopAnswer(wire.AppendErr(c.Output(), a.Code, a.Op, a.Text))
		} else {
			c.PopAnswer(wire.AppendOKEmpty(c.Output(), a.Op))
		}
	}
	c.EndAnswers()
}

func (*pinged) FinishWaiting()          {}
func (*pinged) Deadline() clock.Instant { return clock.Never }
func (*pinged) OnTimer(bool)            {}
func (*pinged) OnOutputRoom()           {}

func (c *pinged) ping() {
	n := c.Push(wire.Frame{Op: wire.OpPing})
	c.Answer(n).Kind = KindOwner
	if c.Decide(n) {
		c.WriteAnswers()
	}
}

func (c *pinged) endTurn() {
	c.pool.Tick()
	for _, r := range c.pool.Flush(nil) {
		c.closed = c.closed || r.Kind == net.RequestClose
	}
}

// Goal: a connection that keeps itself alive and reads nothing is closed once
// its NOTICEs take megabytes; one that reads is not.
func TestUnreadNotices(t *testing.T) {
	for _, reads := range []bool{true, false} {
		c := newPinged(t)
		c.OnProgress(100)
		for range 3 {
			c.limitNotices(noticeBytesMax / 2)
			if reads {
				c.OnProgress(0)
			}
		}
		c.endTurn()
		if c.closed == reads || !reads && c.lastErr != wire.CodeSlowConsumer {
			t.Fatalf("reads %v, closed %v with %v", reads, c.closed, c.lastErr)
		}
	}
}

// Goal: NOTICEs that were read do not count, whatever else their turns have
// sent, so a connection is not closed when its output waits for the first time.
// NOTICEs that wait do count, behind any other output.
func TestNoticesBehindTraffic(t *testing.T) {
	for _, reads := range []bool{true, false} {
		c := newPinged(t)
		for range 10 {
			c.ping()
			c.limitNotices(noticeBytesMax / 8)
			c.endTurn()
			if !reads {
				c.OnProgress(c.output.unwritten + 100)
			}
		}
		c.OnProgress(c.output.unwritten + 100)
		c.limitNotices(100)
		c.endTurn()
		if c.closed == reads {
			t.Errorf("reads %v, closed %v", reads, c.closed)
		}
	}
}
