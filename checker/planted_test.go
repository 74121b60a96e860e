package checker

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

// plantedFault changes validHistory so that exactly the properties of want are
// broken.
type plantedFault struct {
	name  string
	plant func(*History)
	want  []string
}

var logFaults = []plantedFault{
	{"lost write", func(h *History) {
		p := published(4, 4, 41, 42)
		h.Publishes = append(h.Publishes, p)
	}, []string{PropertyLost}},
	{"a delivered message without an OK is lost", func(h *History) {
		h.Publishes[2].Outcome, h.Publishes[2].Return = Unknown, Forever
		h.Logs[0] = logOf(1, 2)
	}, []string{PropertyLost}},
	{"duplicate payload", func(h *History) {
		h.Logs[0] = logOf(1, 2, 3, 3)
		h.Drained = false
	}, []string{PropertyDuplicate}},
	{"duplicate producer sequence", func(h *History) {
		h.Logs[0].Records[2].ProducerSeq = 2
	}, []string{PropertyDuplicate}},
	{"inconsistent offset", func(h *History) { h.Deliveries[1].Payload = 1 }, []string{PropertyInconsistent}},
	{"aborted read", func(h *History) {
		h.Publishes[2].Outcome, h.Publishes[2].Code = Refused, wire.CodeBackpressure
	}, []string{PropertyAborted}},
	{"read of nothing", func(h *History) { h.Publishes = h.Publishes[:2] }, []string{PropertyAborted}},
	{"non-monotonic poll", func(h *History) {
		h.Deliveries[0], h.Deliveries[1] = msg(2, 101, 1, 5, 50), msg(1, 102, 1, 5, 51)
		h.Settles = nil
		h.Deliveries[2].Attempt = 2
		h.Drained = false
	}, []string{PropertyNonMonotonic}},
	{"skipping poll", func(h *History) {
		h.Deliveries = h.Deliveries[:1]
		h.Deliveries = append(h.Deliveries, msg(3, 103, 1, 5, 52))
		h.Drained = false
	}, []string{PropertySkipping}},
}

var settlementFaults = []plantedFault{
	{"unseen", func(h *History) {
		h.Deliveries = h.Deliveries[:2]
		h.Settles[2].Outcome = Unknown
	}, []string{PropertyUnseen}},
	{"unsettled at the end", func(h *History) {
		h.Settles = h.Settles[:2]
		h.Counters[1].Delivered, h.Counters[1].Unsettled, h.Counters[1].Floor = 2, 1, 2
	}, []string{PropertyAtLeastOnce}},
	{"counted without an ACK", func(h *History) {
		h.Settles[2].Outcome, h.Settles[2].Code = Refused, wire.CodeUnknownDelivery
	}, []string{PropertyAtLeastOnce}},
	{"settled twice", func(h *History) {
		h.Settles = append(h.Settles, ack(2, 104, 1, 80, 81))
	}, []string{PropertySettledStays}},
	{"delivered after its ACK", func(h *History) {
		d := msg(2, 104, 1, 5, 80)
		d.Attempt = 2
		h.Deliveries = append(h.Deliveries, d)
	}, []string{PropertySettledStays}},
	{"delivered by a deposed leader, to a PULL after its ACK", func(h *History) {
		d := msg(2, 99, 1, 5, 80)
		d.Attempt, d.PulledAt = 2, 75
		h.Deliveries = append(h.Deliveries, d)
	}, []string{PropertySettledStays, PropertyOwnership}},
	{"delivered between its release and its ACK", func(h *History) {
		d := msg(2, 104, 1, 5, 70)
		d.Attempt = 2
		h.Deliveries = append(h.Deliveries, d)
		release := ack(2, 102, 1, 60, 70)
		release.Kind = Release
		h.Settles = append(h.Settles, release)
	}, nil},
}

var deadLetterFaults = []plantedFault{
	{"two dead letters", func(h *History) {
		r := Record{Payload: 3, DeadLetter: true, Source: Source{testPartition, 3, "g"}}
		h.Logs[1].Records = []Record{r, r}
		h.Settles = h.Settles[:2]
		h.Counters[1].Delivered, h.Counters[1].Dropped, h.Counters[1].DLQ = 2, 1, 1
	}, []string{PropertyDeadLetter}},
	{"dead letter of an acknowledged message", func(h *History) {
		h.Logs[1].Records = []Record{{Payload: 3, DeadLetter: true, Source: Source{testPartition, 3, "g"}}}
	}, []string{PropertyDeadLetter}},
	{"a release costs an attempt", func(h *History) {
		h.MaxAttempts = 2
		h.Logs[1].Records = []Record{{Payload: 3, DeadLetter: true, Source: Source{testPartition, 3, "g"}, Attempts: 2}}
		h.Settles[2].Kind = Release
		h.Counters[1].Delivered, h.Counters[1].Dropped, h.Counters[1].DLQ = 2, 1, 1
	}, []string{PropertyCharges}},
	{"a healthy message dies among poison messages", func(h *History) {
		h.Poisons, h.PoisonGroups = []uint64{2}, []string{"g"}
		h.Logs[1].Records = []Record{{Payload: 3, DeadLetter: true, Source: Source{testPartition, 3, "g"}}}
		h.Settles = h.Settles[:2]
		h.Counters[1].Delivered, h.Counters[1].Dropped, h.Counters[1].DLQ = 2, 1, 1
	}, []string{PropertyPoison}},
	{"a delay is cut short", func(h *History) { h.Publishes[2].Delay = 22 }, []string{PropertyEarly}},
	{"a delayed message is passed", func(h *History) {
		h.Publishes[1].Delay = 5
		h.Deliveries[1], h.Deliveries[2] = msg(3, 103, 1, 5, 51), msg(2, 102, 1, 5, 52)
	}, nil},
	{"a delayed message is passed by one with the same delay", func(h *History) {
		h.Publishes[1].Delay, h.Publishes[2].Delay = 5, 5
		h.Deliveries[1], h.Deliveries[2] = msg(3, 103, 1, 5, 51), msg(2, 102, 1, 5, 52)
	}, []string{PropertyNonMonotonic}},
	{"a poison message dies", func(h *History) {
		h.Poisons, h.PoisonGroups = []uint64{3}, []string{"g"}
		h.Logs[1].Records = []Record{{Payload: 3, DeadLetter: true, Source: Source{testPartition, 3, "g"}}}
		h.Settles = h.Settles[:2]
		h.Counters[1].Delivered, h.Counters[1].Dropped, h.Counters[1].DLQ = 2, 1, 1
	}, nil},
}

var counterFaults = []plantedFault{
	{"accounting", func(h *History) { h.Counters[0].Unsettled = 2 }, []string{PropertyCounters}},
	{"ack floor ahead", func(h *History) { h.Counters[0].Floor = 1 }, []string{PropertyCounters}},
	{"counters fall", func(h *History) {
		b := h.Counters[1]
		b.At, b.Delivered, b.Unsettled, b.Floor, b.NextFirst = 90, 2, 1, 2, 3
		h.Counters = []Counters{h.Counters[0], h.Counters[1], b, h.Counters[1]}
		h.Counters[1].At = 80
	}, []string{PropertyCountersFall}},
	{"stale owner settles", func(h *History) {
		d := msg(1, 104, 2, 6, 55)
		d.Attempt = 2
		h.Deliveries = append(h.Deliveries, d)
		h.Settles[0].DeliveryID = 104
	}, []string{PropertyOwnership}},
	{"stale owner pulls", func(h *History) {
		h.Deliveries = []Delivery{msg(1, 101, 1, 5, 50), msg(1, 102, 2, 6, 55), msg(2, 103, 1, 5, 60)}
		h.Deliveries[2].PulledAt = 56
		h.Settles, h.Drained = nil, false
	}, []string{PropertyOwnership}},
	{"an owner outlasts a reset", func(h *History) {
		h.Breaks = []Break{{Group: "g", Partition: testPartition, Ownership: 2, From: 55, To: 56, Next: 4}}
	}, []string{PropertyOwnership}},
	{"delivery id used twice", func(h *History) { h.Deliveries[1].DeliveryID = 101 }, []string{PropertyDeliveryIDs}},
	{"two owners in one epoch", func(h *History) { h.Deliveries[2].Member = 6 }, []string{PropertyOwnership}},
}

// Goal: a valid history passes, and each planted fault is reported under the
// right property.
func TestPlanted(t *testing.T) {
	expect(t, validHistory())
	for _, c := range slices.Concat(logFaults, settlementFaults, deadLetterFaults, counterFaults) {
		t.Run(c.name, func(t *testing.T) {
			h := validHistory()
			c.plant(h)
			expect(t, h, c.want...)
		})
	}
}
