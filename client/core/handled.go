package core

import "github.com/mortarmq/mortarmq/clock"

const (
	// handledMax is how many messages are remembered, over all groups and
	// partitions. After that the oldest is forgotten.
	handledMax = 16 << 10
	// handledFor is how long a message is remembered. It is longer than the
	// longest backoff of a redelivery. If a group is reset much later, its
	// messages are meant to be handled again.
	handledFor = 10 * clock.Minute
)

// handledMessage names a message and the group that handled it.
type handledMessage struct {
	group     string
	topic     string // a later topic may get the id
	topicID   uint16
	partition uint16
	seq       uint64
}

// handledMessages remembers messages that were handled, but whose ACK was
// refused or not answered. The broker may deliver such a message again. It is
// then acknowledged without a handler (C12). Messages whose ACK was answered OK
// are not delivered again, so they are not remembered.
//
// What one consumer has handled counts for all consumers of the group in this
// client.
type handledMessages struct {
	at map[handledMessage]clock.Instant
	// order holds every addition, oldest first. It may hold messages that were
	// forgotten, or added again later.
	order []handledAt
	head  int // index of the oldest addition in order
}

type handledAt struct {
	message handledMessage
	at      clock.Instant
}

func (h *handledMessages) add(now clock.Instant, m handledMessage) {
	if h.at == nil {
		h.at = map[handledMessage]clock.Instant{}
	}
	h.at[m] = now
	h.order = append(h.order, handledAt{m, now})
	for len(h.order)-h.head > handledMax || now.Sub(h.order[h.head].at) >= handledFor {
		o := h.order[h.head]
		if h.head++; h.at[o.message] == o.at {
			delete(h.at, o.message)
		}
	}
	if h.head > len(h.order)/2 {
		h.order = append(h.order[:0], h.order[h.head:]...)
		h.head = 0
	}
}

func (h *handledMessages) has(now clock.Instant, m handledMessage) bool {
	at, ok := h.at[m]
	return ok && now.Sub(at) < handledFor
}

func (p *consumerPartition) handledMessage(seq uint64) handledMessage {
	return handledMessage{p.consumer.group, p.consumer.topicName, p.consumer.topicID, p.number, seq}
}

// recordHandled records the end of an ACK. If it was answered OK, its message
// need not be remembered.
func (q *replyQueue) recordHandled(r *reply, ok bool) {
	if r.settle != SettleAck || r.topicID != q.consumer.topicID {
		return
	}
	handled := &q.consumer.subscriber.handled
	if ok {
		delete(handled.at, r.partition.handledMessage(r.seq))
	} else {
		handled.add(q.consumer.now, r.partition.handledMessage(r.seq))
	}
}

// forgetHandled forgets what was handled of a deleted topic, and what still is
// being handled. Its name and its id may both come back, and its sequences then
// name other messages.
func (sub *subscriber) forgetHandled(t *topic) {
	for m := range sub.handled.at { // order-free: it only deletes
		if m.topic == t.name {
			delete(sub.handled.at, m)
		}
	}
	for _, s := range sub.consumers {
		if s.topicName != t.name {
			continue
		}
		for _, p := range s.partitions {
			for i := range p.unsettled {
				p.unsettled[i].topicID = 0
			}
		}
	}
}
