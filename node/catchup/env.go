package catchup

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
)

// Owner is in the tags of this package's disk requests, and is the high byte of
// its handles. The store has lower ones.
const Owner = 4

// Times of a copy.
const (
	stallMax        = 30 * clock.Second // without progress, before either end gives up
	disconnectedMax = 3 * clock.Second  // without a link, before the Fetcher gives up
	retryEvery      = clock.Second      // a request that failed for lack of space or descriptors
)

// Host is the node. Other nodes are named by their peer index.
type Host interface {
	// Now returns the time of the turn.
	Now() clock.Instant
	// Send sends a message on the bulk connection. It keeps neither part.
	Send(to int, header, data []byte)
	// Stalled says that a request waits for space or a file descriptor.
	Stalled(path string, err disk.Errno)
	// Fail ends the node.
	Fail(path string, err disk.Errno)
}

// Env is what the Fetcher, the Sources and the Switch of a node share.
type Env struct {
	Host     Host
	Coverage *fault.Coverage // may be nil
	owner    uint8           // 0 stands for Owner
	workers  []*worker
}

func (e *Env) send(to int, m Message) { e.Host.Send(to, m.header(), m.data) }

// Complete takes the completion of a request of Owner.
func (e *Env) Complete(c *disk.Completion) { e.workers[c.Tag.Slot].complete(c) }

// Take appends the requests that are due to out, at the end of a turn.
func (e *Env) Take(out []disk.Request) []disk.Request {
	for _, w := range e.workers {
		out = w.take(out)
	}
	return out
}

// NextDeadline returns when Take has a request to repeat, or Never.
func (e *Env) NextDeadline() clock.Instant {
	at := clock.Never
	for _, w := range e.workers {
		if !w.inFlight && len(w.steps) > 0 {
			at = min(at, w.notBefore)
		}
	}
	return at
}
