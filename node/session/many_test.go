package session

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: groups are held while many members come back, but not for ever.
func TestRejoinBurst(t *testing.T) {
	for members, wantMillis := range map[int]int64{burstMembersMin: 1000, 250: 2300, 1500: 1000 + burstMillisMax} { // order-free: cases
		w := newConsumer(t, 1, 1).world
		w.check = nil
		join := func(conn, group int) {
			m := wire.Sub{Group: fmt.Append(nil, group), TopicID: 1, Partition: wire.PartitionAny}
			w.send(w.connected(t, net.ConnID(conn)), m.Append(nil))
			w.endTurn()
		}
		for g := range members/10 + 1 {
			join(100+g, g)
		}
		w.lead()
		held := func() bool { g, _ := w.m.View().GroupByName([]byte("0")); return g.HoldUntil != 0 }
		begin := w.now.Mono
		for i := 0; held(); i++ {
			if i < members {
				join(1000+i, i/10)
			}
			w.pass(8 * clock.Millisecond)
		}
		if got := int64(w.now.Mono.Sub(begin).Millis()); got < wantMillis || got > wantMillis+burstAheadMax.Millis() {
			t.Errorf("%d members: held for %d ms", members, got)
		}
	}
}

// Goal: a turn takes no more of the rejects and leaves that wait than its
// budget, and the next ones follow at once.
func TestWaitingListsBound(t *testing.T) {
	const n = 1000
	k := newConsumer(t, 1, 1)
	s, before := k.s, 2*n
	for range n {
		s.deadLetters.rejects.Push(deadLetter{})
		s.members.leaveLater(pendingLeave{9, 9, op.CauseLeave})
	}
	k.check = func(*world) {
		left := s.deadLetters.rejects.Len() + s.members.pendingLeaves.Len()
		if before-left > s.work.Budget(work.DeadLetters)+s.work.Budget(work.Timers) {
			t.Fatalf("a turn took %d", before-left)
		}
		before = left
	}
	k.jump(retryPause)
	if k.endTurn(); before > 0 {
		t.Fatalf("%d are left", before)
	}
}
