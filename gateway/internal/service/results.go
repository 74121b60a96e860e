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
	slot := c.waits.enter()
	defer c.waits.leave(slot)

	err = c.withClient(waiting, key{c.Token, "wait " + strconv.Itoa(slot)}, func(cl *client.Client) (err error) {
		j, err = cl.WaitJob(waiting, topic, id, o)
		return err
	})
	if err != nil && waiting.Err() != nil {
		return c.Job(ctx, topic, id, o)
	}
	return j, err
}

// waitCounts spreads waits over as few clients as can have them all open.
type waitCounts struct {
	mu    sync.Mutex
	waits []int // of all tokens, for each client
}

func (w *waitCounts) enter() (slot int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	slot = slices.IndexFunc(w.waits, func(n int) bool { return n < client.MaxWaits })
	if slot < 0 {
		slot, w.waits = len(w.waits), append(w.waits, 0)
	}
	w.waits[slot]++
	return slot
}

func (w *waitCounts) leave(slot int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waits[slot]--
}
