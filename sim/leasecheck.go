package sim

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// check runs on the complete history. It looks for messages that were delivered
// again too early, and marks the deliveries that must not have cost an attempt.
func (l *leaseWatch) check(h *checker.History) {
	if l.w.excused(PropertyLease, "nothing comes again early", l.w.model.ifLoss()) {
		return
	}
	settled := firstSettles(h)
	for _, p := range l.pairs {
		wait := l.sent[p.before].lease + l.backoff(1, p.before, p.at) - rounding
		from := max(l.sent[p.before].uptime, l.renewed[p.before])
		call, asked := settled[p.before]
		if at, ok := l.released[p.before]; ok && !asked {
			call, asked = checker.Time(at), true
		}
		if took := l.sent[p.after].uptime.Sub(from); took < wait && !(asked && call <= checker.Time(p.at)) {
			l.fail(PropertyLease, p.at, "delivery %x of sequence %d was not given back and went out again after %d ms; lease and backoff are %d ms",
				p.before, p.sequence, took.Millis(), wait.Millis())
		}
	}
	l.checkBackoffs(h)
	l.markUncharged(h, settled)
}

// firstSettles returns when a client first asked to settle each delivery.
func firstSettles(h *checker.History) map[uint64]checker.Time {
	first := map[uint64]checker.Time{}
	for i := range h.Settles {
		s := &h.Settles[i]
		if at, ok := first[s.DeliveryID]; !ok || s.Call < at {
			first[s.DeliveryID] = s.Call
		}
	}
	return first
}

func (l *leaseWatch) fail(property string, at clock.Instant, format string, args ...any) {
	l.w.judge.findings = append(l.w.judge.findings, checker.Finding{Property: property, At: checker.Time(at), What: fmt.Sprintf(format, args...)})
}

// backoff is the shortest wait of a message that was charged n times, the last
// time for a delivery and before an instant.
func (l *leaseWatch) backoff(n int, delivery uint64, before clock.Instant) clock.Duration {
	s := l.sent[delivery]
	limit := l.w.settings.during(s.scope, op.SettingBackoffMax, s.at, before).low
	d := doubled(l.w.settings.during(s.scope, op.SettingBackoffBase, s.at, before).low, limit, n)
	return min(d-d/10, clock.Duration(limit))
}

// groupMessage names a message of a group. generation tells apart what the
// group did before and after a reset or delete.
type groupMessage struct {
	group      string
	partition  checker.Partition
	sequence   uint64
	generation int
}

// backoffState says when a message may be delivered again after a client gave
// it back.
type backoffState struct {
	due      clock.Instant
	wait     clock.Duration
	delivery uint64 // that was given back last, 0 without one
	retries  int
	term     int
}

// checkBackoffs goes through deliveries and successful retries and releases in
// the order of their delivery ids. Each retry or release says when the message
// may be delivered again at the earliest.
func (l *leaseWatch) checkBackoffs(h *checker.History) {
	type event struct {
		delivery uint64
		settle   bool
		index    int
	}
	var events []event
	for i := range h.Deliveries {
		events = append(events, event{h.Deliveries[i].DeliveryID, false, i})
	}
	for i := range h.Settles {
		if s := &h.Settles[i]; s.Outcome == checker.OK && (s.Kind == checker.Retry || s.Kind == checker.Release) {
			events = append(events, event{s.DeliveryID, true, i})
		}
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.delivery, b.delivery) })
	states := map[groupMessage]*backoffState{}
	for _, e := range events {
		if e.settle {
			s := &h.Settles[e.index]
			k := groupMessage{s.Group, s.Partition, s.Sequence, h.Generation(s.Group, s.Partition, s.Ownership)}
			if states[k] == nil {
				states[k] = &backoffState{}
			}
			l.addSettle(states[k], s)
			continue
		}
		d := &h.Deliveries[e.index]
		if b := states[groupMessage{d.Group, d.Partition, d.Sequence, h.Generation(d.Group, d.Partition, d.Ownership)}]; b != nil {
			l.checkBackoff(b, d)
		}
	}
}

// addSettle changes when a message may be delivered again.
func (l *leaseWatch) addSettle(b *backoffState, s *checker.Settle) {
	g, ok := l.givenBack[s.DeliveryID]
	if !ok {
		return
	}
	wait := g.delay
	if s.Kind == checker.Retry {
		if b.retries++; wait == 0 {
			wait = l.backoff(b.retries, s.DeliveryID, clock.Instant(s.Return))
		}
	}
	b.due, b.wait, b.delivery, b.term = g.uptime.Add(wait-rounding), wait, s.DeliveryID, g.term
}

// checkBackoff checks that a delivery was not sent too early.
func (l *leaseWatch) checkBackoff(b *backoffState, d *checker.Delivery) {
	if b.delivery == 0 || d.DeliveryID <= b.delivery {
		return
	}
	sent, ok := l.sent[d.DeliveryID]
	switch {
	case !ok:
	case sent.uptime < b.due:
		l.fail(PropertyBackoff, clock.Instant(d.At), "group %s, %v: delivery %x of sequence %d was given back for %d ms at least and went out again %d ms too early, as %x",
			d.Group, d.Partition, b.delivery, d.Sequence, b.wait.Millis(), b.due.Sub(sent.uptime).Millis(), d.DeliveryID)
	case b.term < sent.term && b.wait > 0:
		l.w.coverage.Reach("sim.backoff_over_restart")
	}
}
