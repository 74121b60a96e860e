package machine

import (
	"slices"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: index and list of a cursor are a sorted map, also for sequences that
// collide.
func TestLedgerIndex(t *testing.T) {
	collided := 0
	rapid.Check(t, func(t *rapid.T) {
		m := New()
		c := &cursor{}
		// Half of the sequences share one of a few first slots of a small
		// table.
		var crowd []op.Sequence
		for s := op.Sequence(1); len(crowd) < 200; s++ {
			if slotOf(s, 64) < 3 {
				crowd = append(crowd, s)
			}
		}
		want := map[op.Sequence]uint32{}
		next := op.Sequence(1)
		for range rapid.IntRange(1, 120).Draw(t, "steps") {
			if rapid.IntRange(0, 2).Draw(t, "what") > 0 {
				s := next + op.Sequence(rapid.IntRange(0, 3).Draw(t, "gap"))
				if rapid.Bool().Draw(t, "collide") {
					i, _ := slices.BinarySearch(crowd, next)
					if i == len(crowd) {
						continue
					}
					s = crowd[i]
					collided++
				}
				m.ledger.add(c, 1, 0, s)
				want[s] = c.tail
				next = s + 1
			} else if len(want) > 0 {
				at := rapid.IntRange(0, len(want)-1).Draw(t, "which")
				n := c.head
				for range at {
					n = m.ledger.At(n).next
				}
				delete(want, m.ledger.At(n).seq)
				m.ledger.remove(c, n)
			}
			for s := op.Sequence(0); s <= next; s++ {
				if got := m.ledger.find(c, s); got != want[s] {
					t.Fatalf("entry of %d: %d, want %d", s, got, want[s])
				}
			}
			prev, count := op.Sequence(0), 0
			for n := c.head; n != 0; n = m.ledger.At(n).next {
				if m.ledger.At(n).seq <= prev {
					t.Fatal("the list is out of order")
				}
				prev = m.ledger.At(n).seq
				count++
			}
			if count != len(want) || count != int(c.count) || count != m.ledger.Len() {
				t.Fatalf("%d in the list, %d counted, %d used, want %d", count, c.count, m.ledger.Len(), len(want))
			}
		}
	})
	if collided == 0 {
		t.Fatal("nothing collided")
	}
}

// Goal: an index that grew large is freed when its cursor has no entries.
func TestLedgerIndexShrinks(t *testing.T) {
	m := New()
	c := &cursor{}
	for s := range op.Sequence(10_000) {
		m.ledger.add(c, 1, 0, s+1)
	}
	for c.head != 0 {
		m.ledger.remove(c, c.head)
	}
	if c.index != nil || m.ledger.Len() != 0 {
		t.Fatal(c.index, m.ledger.Len())
	}
	m.ledger.add(c, 1, 0, 10_001)
	if m.ledger.find(c, 10_001) != c.head {
		t.Fatal("not found")
	}
}

// Goal: texts stay within their bounds, last attempts have room of their own,
// and a reset makes room at once, however far Sweep is.
func TestTextsBound(t *testing.T) {
	l := newLog(t, op.Settings{DeliveryMaxAttempts: 1})
	id := l.topic("t", 1)
	var res Result
	for range textsMax {
		l.m.Apply(&l.h, &op.Op{Kind: op.KindPublish, Topic: id}, &res)
	}
	// nack returns n messages with a text, and counts those that have it.
	nack := func(g op.GroupID, n uint32, reason uint8, text string) (kept int) {
		d, own := l.deliver(g, 0, 1, n)
		for i := range op.Sequence(n) {
			l.m.Apply(&l.h, &op.Op{Kind: op.KindNack, Reason: reason, Group: g, Sequence: i + 1,
				Delivery: d + op.DeliveryID(i), Ownership: own, Text: []byte(text)}, &res)
			if string(l.m.View().NackText(g, 0, i+1)) == text {
				kept++
			}
		}
		return kept
	}
	waits, _ := l.join("waits", id)
	dies, member := l.join("dies", id)
	late, _ := l.join("late", id)
	got := [4]int{nack(waits, earlyTextsMax+1, op.NackRelease, "a"), nack(dies, textsMax, op.NackRetry, "b"), nack(waits, 5, op.NackRelease, "c")}
	l.must(op.Op{Kind: op.KindLeave, Group: dies, Member: member})
	l.must(op.Op{Kind: op.KindGroupReset, Group: dies, Sequence: 1})
	got[3] = nack(late, 7, op.NackRetry, "d")
	if want := [4]int{earlyTextsMax, textsMax - earlyTextsMax, 5, 7}; got != want {
		t.Fatalf("kept %v, want %v", got, want)
	}
	l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("t")})
	for l.m.Sweep() {
	}
	if texts := &l.m.ledger.texts; len(texts.byEntry)+len(texts.byGroup) > 0 {
		t.Fatalf("%d texts are left", len(texts.byEntry))
	}
}
