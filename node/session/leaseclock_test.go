package session

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a jump of the wall clock neither ends nor prolongs a lease or a
// membership.
func TestWallClock(t *testing.T) {
	for _, jump := range []int64{-3_600_000, 3_600_000} {
		w := newWorld(Config{})
		w.lead()
		p := w.connected(t, 1)
		c := &client{peer: p, subs: map[uint16]*clientSub{}}
		topic := w.declare(t, p, "t", 1)
		read := func() {
			w.endTurn()
			for _, f := range p.take() {
				c.learn(f)
			}
		}
		w.send(p, (&wire.Pub{TopicID: uint16(topic), Value: []byte("m")}).Append(nil))
		w.send(p, (&wire.Sub{Group: []byte("g"), TopicID: uint16(topic), Partition: wire.PartitionAny}).Append(nil))
		read()
		w.send(p, c.pullFrame(1, command{}))
		read()
		w.now.Wall += clock.WallMillis(jump)
		beat := func(seconds int) {
			for range seconds {
				w.pass(clock.Second)
				u := c.subs[1]
				m := wire.Heartbeat{SubscriptionID: 1, MemberID: u.member, MembershipEpoch: u.membership, AssignmentEpoch: u.assignment}
				w.send(p, m.Append(nil))
				read()
			}
		}
		beat(29)
		if x := w.s.Stats(); x.Expired != 0 || x.Subscriptions != 1 {
			t.Fatalf("after 29 s and a jump of %d ms: %+v", jump, x)
		}
		beat(1)
		if x := w.s.Stats(); x.Expired != 1 || x.Subscriptions != 1 {
			t.Fatalf("after 30 s and a jump of %d ms: %+v", jump, x)
		}
	}
}

// Goal: the lease clock runs with the monotonic clock while changes are
// accepted and gaps between turns are at most a second, and stands still
// otherwise.
func TestLeaseClock(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var l leaseClock
		now := clock.Reading{Mono: 5_000_000_000, Wall: 9}
		l.advance(now)
		begin, want := l.now, clock.Duration(0)
		for range rapid.IntRange(1, 40).Draw(t, "turns") {
			gap := clock.Duration(rapid.SampledFrom([]int64{0, 1, 500_000_000, 1_000_000_000, 1_000_000_001, 60_000_000_000}).Draw(t, "gap"))
			now.Mono = now.Mono.Add(gap)
			l.advance(now)
			if gap <= gapMax && !l.frozen {
				want += gap
			}
			l.frozen = rapid.Bool().Draw(t, "frozen")
			if l.now.Sub(begin) != want {
				t.Fatalf("%d, want %d", l.now.Sub(begin), want)
			}
			if at := l.nextTurn(l.now.Add(clock.Hour)); at <= now.Mono || at.Sub(now.Mono) > gapMax {
				t.Fatalf("next turn after %d", at.Sub(now.Mono))
			}
		}
	})
}

// Goal: only the first second of a stall counts, and a deadline that cannot
// come does not keep the node busy.
func TestLeaseClockInAStall(t *testing.T) {
	var l leaseClock
	now := clock.Reading{Mono: 5_000_000_000}
	l.advance(now)
	begin := l.now
	pass := func(turns int) {
		for range turns {
			l.endTurn(false, true, true)
			now.Mono = now.Mono.Add(300 * clock.Millisecond)
			l.advance(now)
		}
	}
	pass(20)
	if got := l.now.Sub(begin); got != gapMax {
		t.Fatalf("a stall of 6 s counts as %d ms", got.Millis())
	}
	if got := l.nextTurn(l.now + 1).Sub(now.Mono); got != tickPeriod {
		t.Fatalf("the next turn is in %d ns", got)
	}
	l.recordOutcome()
	pass(2)
	if got := l.now.Sub(begin); got != gapMax+600*clock.Millisecond {
		t.Fatalf("600 ms after an outcome the clock is at %d ms", got.Millis())
	}
}

// Goal: a member is blamed for its end exactly if the node was able to answer
// all the time since the member's last sign of life, and for more than a second
// up to now.
func TestBlames(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var l leaseClock
		now := clock.Reading{Mono: 5_000_000_000}
		l.advance(now)
		activeAt, outcomeAt := now.Mono, now.Mono
		unableAt := clock.Instant(-1) // when the node was last unable to answer
		frozen, pending, ticking := false, false, false
		for range rapid.IntRange(1, 40).Draw(t, "turns") {
			gap := clock.Duration(rapid.SampledFrom([]int64{0, 1, 400_000_000, 1_000_000_000, 1_000_000_001, 5_000_000_000}).Draw(t, "gap"))
			now.Mono = now.Mono.Add(gap)
			l.advance(now)
			if frozen || ticking && gap > gapMax || pending && now.Mono.Sub(outcomeAt) > gapMax {
				unableAt = now.Mono
			}
			if rapid.Bool().Draw(t, "outcome") {
				l.recordOutcome()
				outcomeAt = now.Mono
			}
			if rapid.Bool().Draw(t, "active") {
				activeAt = now.Mono
			}
			if want := unableAt < 0 || unableAt < activeAt && now.Mono.Sub(unableAt) > clock.Second; l.blames(activeAt) != want {
				t.Fatalf("at %d, active at %d, unable at %d: blamed %v", now.Mono, activeAt, unableAt, !want)
			}
			before := pending
			frozen, pending, ticking = rapid.Bool().Draw(t, "frozen"), rapid.Bool().Draw(t, "pending"), rapid.Bool().Draw(t, "ticking")
			if pending && !before {
				outcomeAt = now.Mono
			}
			l.endTurn(frozen, pending, ticking)
		}
	})
}
