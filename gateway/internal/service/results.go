package service

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// AckResults is Ack for jobs that may have results.
func (c Caller) AckResults(ctx context.Context, topic string, jobs []client.Completion) ([]error, error) {
	return settle(ctx, c, topic, jobs, func(j client.Completion) client.Receipt { return j.Receipt }, (*client.Client).AckResults)
}

// WaitJob returns a job when it has ended. If wait passes first, or the port
// begins to close, it returns the job as it is.
//
// It waits on a client, not in the admin handler: a follower has few relays for
// that, and a client carries many waits over one.
func (c Caller) WaitJob(ctx context.Context, topic, id string, o client.JobOptions, wait time.Duration) (j api.Job, err error) {
	if o.Name != "" { // the name is gone when the job has ended
		if j, err = c.Job(ctx, topic, id, o); err == nil {
			j, err = c.WaitJob(ctx, topic, j.ID, client.JobOptions{}, wait)
		}
		j.Name = o.Name
		return j, err
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	defer context.AfterFunc(c.draining, cancel)()
	lane := c.waits.enter()
	defer c.waits.leave(lane)

	err = c.withClient(waiting, key{c.Token, "wait " + strconv.Itoa(lane)}, func(cl *client.Client) (err error) {
		j, err = cl.WaitJob(waiting, topic, id, o)
		return err
	})
	if err != nil && waiting.Err() != nil {
		return c.Job(ctx, topic, id, o)
	}
	return j, err
}

// lanes spreads waits over as few clients as can have them all open.
type lanes struct {
	mu    sync.Mutex
	waits []int // of all tokens, for each lane
}

func (l *lanes) enter() (lane int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lane = slices.IndexFunc(l.waits, func(n int) bool { return n < client.MaxWaits })
	if lane < 0 {
		lane, l.waits = len(l.waits), append(l.waits, 0)
	}
	l.waits[lane]++
	return lane
}

func (l *lanes) leave(lane int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waits[lane]--
}
