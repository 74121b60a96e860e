package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// recorder writes the history that package checker judges. Clients keep the
// index of an entry that they complete later.
type recorder struct {
	h        checker.History
	messages uint64 // so many have a number
	polls    uint64
	requests uint64 // of clients without a library

	poisons map[uint64]bool // payloads that kill the client that handles them
	// Groups in which a client dies of poison, and groups with a client that
	// does not, or that does not say which deliveries it works on.
	mortal  []string
	exposed map[string]bool
}

// nextMessage returns the number of a new message.
func (r *recorder) nextMessage() uint64 {
	r.messages++
	return r.messages
}

// addPoison records that a payload kills the client that handles it.
func (r *recorder) addPoison(payload uint64) {
	r.h.Poisons = append(r.h.Poisons, payload)
	r.poisons[payload] = true
}

// addConsumer records that a group has a consumer.
func (r *recorder) addConsumer(group string, mortal, marksWork bool) {
	if mortal && !slices.Contains(r.mortal, group) {
		r.mortal = append(r.mortal, group)
	}
	if !mortal || !marksWork {
		r.exposed[group] = true
	}
}

// poisonGroups returns the groups in which only poison may become a dead
// letter.
func (r *recorder) poisonGroups() []string {
	return slices.DeleteFunc(slices.Clone(r.mortal), func(g string) bool { return r.exposed[g] })
}

// addPublish records that a message is being published, and returns the index
// of the entry.
func (r *recorder) addPublish(p checker.Publish) int {
	p.Return = checker.Forever
	r.h.Publishes = append(r.h.Publishes, p)
	return len(r.h.Publishes) - 1
}

// addSettle records that a delivery is being settled, and returns the index of
// the entry.
func (r *recorder) addSettle(s checker.Settle) int {
	s.Return = checker.Forever
	r.h.Settles = append(r.h.Settles, s)
	return len(r.h.Settles) - 1
}

// addSubscribe records that a SUB is sent, and returns the index of the entry.
func (r *recorder) addSubscribe(m *wire.Sub, now clock.Instant) int {
	r.h.Subscribes = append(r.h.Subscribes, checker.Subscribe{Group: string(m.Group), Latest: m.StartPolicy == wire.StartLatest, Call: checker.Time(now), Return: checker.Forever})
	return len(r.h.Subscribes) - 1
}

// onSubscribed records the OK of a SUB.
func (r *recorder) onSubscribed(i int, now clock.Instant) {
	r.h.Subscribes[i].Return = checker.Time(now)
}

// operations returns how many requests clients have sent.
func (r *recorder) operations() uint64 {
	return uint64(len(r.h.Publishes)+len(r.h.Settles)) + r.polls + r.requests
}

// arrival returns when a delivery arrived at its client, 0 if it never did.
func (r *recorder) arrival(delivery uint64) checker.Time {
	for i := len(r.h.Deliveries) - 1; i >= 0; i-- {
		if r.h.Deliveries[i].DeliveryID == delivery {
			return r.h.Deliveries[i].At
		}
	}
	return 0
}

// addDelivery records a MSG as it arrived at a client.
func (r *recorder) addDelivery(client int, group string, member uint64, m *wire.Msg, payload uint64, now clock.Instant) {
	r.h.Deliveries = append(r.h.Deliveries, checker.Delivery{
		Client: client, Group: group, Member: member, Partition: partition(m.TopicID, m.Partition), Sequence: m.Sequence, DeliveryID: m.DeliveryID,
		Ownership: m.OwnershipEpoch, Attempt: m.Attempt, Payload: payload, At: checker.Time(now), Timestamp: m.Timestamp,
		ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq, Flags: m.Flags,
	})
}
