package client

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	// endPollPause is how long a poll collects jobs before it is sent.
	endPollPause = 200 * time.Millisecond
	// endPollTimeout bounds a poll, whose callers may all have gone.
	endPollTimeout = 10 * time.Second
)

// endPolls serves the waits that have no call of their own at the broker. One
// call asks about up to api.JobIDsMax of their jobs. The zero value works.
type endPolls struct {
	mu   sync.Mutex
	open map[queueGroup]*endPoll // not sent yet
}

type queueGroup struct{ queue, group string }

type endPoll struct {
	jobs     []string
	answered chan struct{}   // closed when ended is set
	ended    map[string]bool // nil if the call has failed
}

// await returns when a job has ended, or a lookup has to tell what is wrong. It
// reports whether the broker has said so.
func (ps *endPolls) await(ctx context.Context, c *Client, of queueGroup, id string) bool {
	for {
		p := ps.join(c, of, id)
		select {
		case <-ctx.Done():
			return false
		case <-p.answered:
		}
		if p.ended == nil || p.ended[id] {
			return p.ended[id]
		}
	}
}

// join adds a job to the next poll.
func (ps *endPolls) join(c *Client, of queueGroup, id string) *endPoll {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.open == nil {
		ps.open = map[queueGroup]*endPoll{}
	}
	p := ps.open[of]
	if p == nil || len(p.jobs) == api.JobIDsMax {
		p = &endPoll{answered: make(chan struct{})}
		ps.open[of] = p
		time.AfterFunc(endPollPause, func() { ps.send(c, of, p) })
	}
	p.jobs = append(p.jobs, id)
	return p
}

func (ps *endPolls) send(c *Client, of queueGroup, p *endPoll) {
	defer close(p.answered)
	ps.mu.Lock()
	if ps.open[of] == p {
		delete(ps.open, of)
	}
	ps.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), endPollTimeout)
	defer cancel()
	ended, err := call(ctx, c, endpoint.JobEnds, endpoint.At(of.queue).With("group", of.group).WithBody(api.JobIDs{Jobs: p.jobs}))
	if err != nil {
		return // an older broker lacks the path, and a lookup meets any other cause
	}
	p.ended = map[string]bool{}
	for _, id := range ended.Jobs {
		p.ended[id] = true
	}
}
