package service

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/internal/roomwait"
	"github.com/mortarmq/mortarmq/internal/unexported"
)

// batch publishes the messages of one request. Its methods name a message by
// its index.
type batch struct {
	producer *client.Producer
	served   *progress
	messages []client.Message
	outcomes []Outcome
}

// publish returns the outcomes. With waits, it repeats the messages that lack
// room until ctx ends.
func (b *batch) publish(ctx context.Context, waits bool) []Outcome {
	b.outcomes = make([]Outcome, len(b.messages))
	open := make([]int, len(b.messages))
	for i := range open {
		open[i] = i
	}
	backoff := roomwait.Backoff{Next: 20 * time.Millisecond, Max: time.Second}
	for {
		open = b.storeWhatFits(ctx, open)
		if len(open) == 0 || !waits || isBeyondQuota(b.outcomes[open[0]].Err) || !backoff.Pause(ctx) {
			return b.outcomes
		}
	}
}

// storeWhatFits publishes messages, and returns those that have to wait. A
// refusal also stops the messages behind it, so it sends those again that may
// overtake.
func (b *batch) storeWhatFits(ctx context.Context, open []int) (waiting []int) {
	for len(open) > 0 {
		refused := b.send(ctx, open)
		if len(refused) == 0 {
			break
		}
		held, free := b.divide(refused)
		// The leader's clock may see a delay where this node's does not.
		if len(held) == 0 || ctx.Err() != nil {
			held, free = refused, nil
		}
		waiting = append(waiting, held...)
		open = free
	}
	slices.Sort(waiting)
	return waiting
}

// send publishes messages once, and returns those that lack room or were behind
// one that does. It reuses the memory of open.
func (b *batch) send(ctx context.Context, open []int) (refused []int) {
	messages := b.messages
	if len(open) < len(messages) {
		messages = make([]client.Message, len(open))
		for k, i := range open {
			messages[k] = b.messages[i]
		}
	}
	unexported.Of(b.producer).PublishBatch(ctx, messages, func(k int, r client.Result, err error) {
		b.outcomes[open[k]] = Outcome{r, err}
		if err == nil {
			b.served.note()
		}
	})
	return slices.DeleteFunc(open, func(i int) bool { return roomRefusal(b.outcomes[i].Err) == nil })
}

// divide tells the refused messages that have to wait from those that may
// overtake them. The messages of a key, a name or an id keep their order.
func (b *batch) divide(refused []int) (held, free []int) {
	keys, names, ids := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, i := range refused {
		m, why := &b.messages[i], roomRefusal(b.outcomes[i].Err).Reason
		if !needsRoom(m, why) && !keys[string(m.Key)] && !names[m.Name] && !ids[m.ID] {
			free = append(free, i)
			continue
		}
		held = append(held, i)
		names[m.Name] = m.Name != ""
		ids[m.ID] = m.ID != ""
		// Later messages of its key overtake a delayed one anyway.
		if why != reason.DelayedRoom || !isDelayed(m) {
			keys[string(m.Key)] = len(m.Key) > 0
		}
	}
	return held, free
}

// roomRefusal returns err if it says that a publish lacks room, or else nil.
func roomRefusal(err error) *client.Error {
	if e, ok := errors.AsType[*client.Error](err); ok && reason.IsRoom(e.Reason) {
		return e
	}
	return nil
}

// isBeyondQuota reports whether a publish was refused at max_stored_bytes. It
// must not wait, because its body takes memory that all tenants share.
func isBeyondQuota(err error) bool {
	e := roomRefusal(err)
	return e != nil && e.Reason == reason.StoredRoom
}

// needsRoom reports whether a message counts against the limit of a reason.
func needsRoom(m *client.Message, why string) bool {
	switch why {
	case reason.StoredRoom:
		return true
	case reason.IDRoom:
		return m.ID != "" && !m.RetryID
	case reason.NameRoom:
		return m.Name != ""
	case reason.CancelRoom:
		return m.Replace || m.IfRunning == client.IfRunningCancel
	}
	return isDelayed(m)
}

func isDelayed(m *client.Message) bool { return m.Delay > 0 || m.At.After(time.Now()) }
