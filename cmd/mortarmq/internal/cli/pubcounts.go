package cli

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
)

// pubCounts counts the messages of a pub.
type pubCounts struct {
	ctx                                      context.Context
	sent, acknowledged, deduplicated, failed atomic.Uint64
	mu                                       sync.Mutex
	firstError                               error      // the first one that was not caused by an interrupt
	begun                                    bool       // the broker was reached, so that a summary is printed
	ids                                      *idPrinter // nil without --print-ids
}

// pubSummary holds the counters that pub prints.
type pubSummary struct{ sent, acknowledged, deduplicated, failed uint64 }

// summary returns the counters. After an interrupt, every message without an
// acknowledgement counts as failed.
func (n *pubCounts) summary() pubSummary {
	s := pubSummary{n.sent.Load(), n.acknowledged.Load(), n.deduplicated.Load(), n.failed.Load()}
	if n.ctx.Err() != nil {
		s.failed = s.sent - s.acknowledged
	}
	return s
}

// recordResult counts the result of one publish.
func (n *pubCounts) recordResult(r client.Result, err error) {
	switch {
	case err != nil:
		n.failed.Add(1)
		n.mu.Lock()
		if n.firstError == nil && n.ctx.Err() == nil {
			n.firstError = err
		}
		n.mu.Unlock()
	case r.Deduplicated:
		n.deduplicated.Add(1)
		n.acknowledged.Add(1)
	default:
		n.acknowledged.Add(1)
	}
}

func (n *pubCounts) failure() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.firstError
}

// progress prints the counts once a second if stderr is a terminal. The caller
// ends it with the returned function.
func (c *call) progress(n *pubCounts) func() {
	if !terminal.Is(c.Stderr) {
		return func() {}
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		last := uint64(0)
		for {
			select {
			case <-stop:
				fmt.Fprint(c.Stderr, "\r\x1b[K")
				return
			case <-tick.C:
				acked := n.acknowledged.Load()
				fmt.Fprintf(c.Stderr, "\r\x1b[Ksent %d, acknowledged %d, %d/s", n.sent.Load(), acked, acked-last)
				last = acked
			}
		}
	}()
	return func() { close(stop); <-stopped }
}
