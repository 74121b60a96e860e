package checker

import (
	"testing"

	"github.com/mortarmq/mortarmq/wire"
)

func msg(sequence, delivery, ownership, member uint64, at Time) Delivery {
	return Delivery{Group: "g", Member: member, Partition: testPartition, Sequence: sequence,
		DeliveryID: delivery, Ownership: ownership, Attempt: 1, Payload: sequence, At: at}
}

func ack(sequence, delivery, ownership uint64, call, ret Time) Settle {
	return Settle{Group: "g", Partition: testPartition, Sequence: sequence, DeliveryID: delivery, Ownership: ownership, Call: call, Return: ret, Outcome: OK}
}

// validHistory returns a small drained history without faults. Each test breaks
// one thing in it.
func validHistory() *History {
	return &History{
		Publishes:  []Publish{published(1, 1, 10, 20), published(2, 2, 15, 30), published(3, 3, 31, 40)},
		Deliveries: []Delivery{msg(1, 101, 1, 5, 50), msg(2, 102, 1, 5, 51), msg(3, 103, 1, 5, 52)},
		Settles:    []Settle{ack(1, 101, 1, 60, 70), ack(2, 102, 1, 61, 71), ack(3, 103, 1, 62, 72)},
		Logs:       []Log{logOf(1, 2, 3), {Partition: Partition{Topic: 2}, Twin: true}},
		Counters: []Counters{
			{At: 45, Group: "g", Partition: testPartition, LastSeq: 3, NextFirst: 1, Unsettled: 3, Ownership: 1},
			{At: 99, Group: "g", Partition: testPartition, LastSeq: 3, Floor: 3, NextFirst: 4, Delivered: 3, Ownership: 1},
		},
		Drained: true,
	}
}

// resetHistory returns a valid history of a group that was reset to its first
// message, or deleted, halfway. Every message was delivered and acknowledged
// twice.
func resetHistory(fresh bool) *History {
	h := validHistory()
	for s := uint64(1); s <= 3; s++ {
		h.Deliveries = append(h.Deliveries, msg(s, 200+s, 4, 6, 150+Time(s)))
		h.Settles = append(h.Settles, ack(s, 200+s, 4, 160+Time(s), 170))
	}
	h.Breaks = []Break{{Group: "g", Partition: testPartition, Ownership: 4, From: 110, To: 120, Fresh: fresh, Next: 1}}
	last := Counters{At: 199, Group: "g", Partition: testPartition, LastSeq: 3, Floor: 3, NextFirst: 4, Start: -3, Delivered: 6, Ownership: 4}
	if fresh {
		last.Start, last.Delivered = 0, 3
	}
	h.Counters = append(h.Counters, Counters{At: 130, Group: "g", Partition: testPartition, LastSeq: 3, NextFirst: 1,
		Start: last.Start, Delivered: last.Delivered - 3, Unsettled: 3, Ownership: 4}, last)
	return h
}

// Goal: after a reset or a deletion each message may be delivered and settled
// once more. More than that is reported, and so is a repetition without a
// break.
func TestBreaks(t *testing.T) {
	for _, fresh := range []bool{false, true} {
		expect(t, resetHistory(fresh))
		for _, c := range []struct {
			name  string
			plant func(*History)
			want  []string
		}{
			{"no break", func(h *History) { h.Breaks = nil }, nil},
			{"settled twice after it", func(h *History) {
				h.Settles = append(h.Settles, ack(1, 301, 4, 180, 190))
			}, []string{PropertySettledStays}},
			{"delivered again after it", func(h *History) {
				again := msg(2, 302, 4, 6, 180)
				again.Attempt = 2
				h.Deliveries = append(h.Deliveries, again)
			}, []string{PropertySettledStays}},
			{"unseen after it", func(h *History) {
				h.Deliveries = h.Deliveries[:5]
				h.Settles[5].Outcome = Unknown
			}, []string{PropertyUnseen}},
			{"counted without an ACK", func(h *History) {
				h.Settles[5].Outcome, h.Settles[5].Code = Refused, wire.CodeUnknownDelivery
			}, []string{PropertyAtLeastOnce}},
			{"an owner from before", func(h *History) {
				h.Settles = append(h.Settles, ack(2, 102, 1, 185, 190))
			}, []string{PropertySettledStays, PropertyOwnership}},
			{"an epoch that falls", func(h *History) { h.Counters[3].Ownership = 2 }, []string{PropertyCountersFall}},
		} {
			t.Run(c.name, func(t *testing.T) {
				h := resetHistory(fresh)
				c.plant(h)
				if c.want != nil {
					expect(t, h, c.want...)
				} else if v := Check(h, Options{}); len(v.Findings) == 0 {
					t.Fatal("no finding")
				}
			})
		}
	}
}

// Goal: a deleted group need not be sent anything, unless it is created again.
func TestDeletedGroup(t *testing.T) {
	h := validHistory()
	h.Deliveries, h.Settles = h.Deliveries[:2], h.Settles[:2]
	h.Counters[1].Delivered, h.Counters[1].Unsettled, h.Counters[1].Floor, h.Counters[1].NextFirst = 2, 1, 2, 3
	h.Breaks = []Break{{Group: "g", Partition: testPartition, Ownership: 2, From: 100, To: 110, Fresh: true}}
	expect(t, h)
	h.Counters = append(h.Counters, Counters{At: 120, Group: "g", Partition: testPartition, LastSeq: 3, NextFirst: 1, Unsettled: 3, Ownership: 2})
	expect(t, h, PropertyUnseen, PropertyAtLeastOnce)
}

// redrivenHistory returns a history of three messages. Two of them became dead
// letters, and two redrives published them back. The first redrive got no
// answer.
func redrivenHistory() *History {
	dlq := Partition{Topic: 2}
	dead := func(s uint64) Record {
		return Record{Payload: s, DeadLetter: true, Rejected: true, Source: Source{Partition: testPartition, Sequence: s, Group: "g"}}
	}
	return &History{
		Publishes: []Publish{published(1, 1, 10, 20), published(2, 2, 15, 30), published(3, 3, 31, 40)},
		Logs:      []Log{logOf(1, 2, 3, 1, 3), {Partition: dlq, Twin: true, Records: []Record{dead(1), dead(3)}}},
		Redrives: []Redrive{
			{Topic: 2, Call: 50, Return: Forever, Redriven: 1},
			{Topic: 2, Call: 60, Return: 70, Done: true, Until: []uint64{2}, Redriven: 1},
		},
	}
}

// Goal: a dead letter is redriven exactly once. Other numbers are reported, and
// so are redrives that contradict their answers.
func TestRedriven(t *testing.T) {
	expect(t, redrivenHistory())
	for _, c := range []struct {
		name  string
		plant func(*History)
		want  []string
	}{
		{"twice", func(h *History) { h.Logs[0] = logOf(1, 2, 3, 1, 3, 1) }, []string{PropertyRedrive}},
		{"one that is no dead letter", func(h *History) { h.Logs[0] = logOf(1, 2, 3, 1, 3, 2) }, []string{PropertyRedrive}},
		{"never", func(h *History) { h.Logs[0] = logOf(1, 2, 3, 1) }, []string{PropertyRedrive}},
		{"purged first", func(h *History) {
			h.Logs[0] = logOf(1, 2, 3, 1)
			h.Purges, h.Redrives[1].Redriven = []Purge{{Topic: 2, Call: 55, Return: 56}}, 0
		}, nil},
		{"fewer in the answer", func(h *History) { h.Redrives[0].Done, h.Redrives[0].Redriven = true, 0 }, []string{PropertyRedrive}},
		{"more in the answer", func(h *History) { h.Redrives[1].Redriven = 3 }, []string{PropertyRedrive}},
		{"of another group", func(h *History) { h.Redrives[0].Group, h.Redrives[1].Group = "other", "other" }, []string{PropertyRedrive}},
		{"beyond the last", func(h *History) { h.Redrives[0].Last, h.Redrives[1].Last = 1, 1 }, []string{PropertyRedrive}},
		{"to another topic as well", func(h *History) {
			other := logOf(1)
			other.Partition.Topic, h.Redrives[0].To = 3, 3
			h.Logs = append(h.Logs, other)
		}, []string{PropertyRedrive}},
		{"without a request", func(h *History) { h.Redrives = nil }, []string{PropertyDuplicate}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := redrivenHistory()
			c.plant(h)
			expect(t, h, c.want...)
		})
	}
}

// Goal: a delivery with another time than its record's is reported. One without
// a time is not.
func TestTimes(t *testing.T) {
	for _, c := range []struct {
		timestamp uint64
		want      []string
	}{{0, nil}, {20, nil}, {21, []string{PropertyTimes}}, {19, []string{PropertyTimes}}} {
		h := validHistory()
		h.Logs[0].Records[1].Timestamp, h.Deliveries[1].Timestamp = 20, c.timestamp
		expect(t, h, c.want...)
	}
}

// Goal: a group that continues too early or too late after a reset to a time is
// reported. Messages published during the reset may count either way.
func TestResetToTime(t *testing.T) {
	for _, c := range []struct {
		name              string
		since, next, last uint64
		want              []string
	}{
		{"the first of its time", 20, 2, 3, nil},
		{"between two", 15, 2, 3, nil},
		{"behind all", 31, 4, 3, nil},
		{"before all", 1, 1, 3, nil},
		{"one late", 20, 3, 3, []string{PropertyResetToTime}},
		{"behind all, late", 30, 4, 3, []string{PropertyResetToTime}},
		{"one early", 20, 1, 3, []string{PropertyResetToTime}},
		{"published meanwhile", 35, 3, 2, nil},
		{"not known", 20, 0, 3, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := validHistory()
			for i := range h.Logs[0].Records {
				h.Logs[0].Records[i].Timestamp = uint64(10 * (i + 1))
			}
			// A group about which nothing else is known.
			h.Breaks = []Break{{Group: "another", Partition: testPartition, Ownership: 1, From: 100, To: 110, Since: c.since, Next: c.next, Last: c.last}}
			expect(t, h, c.want...)
		})
	}
}
