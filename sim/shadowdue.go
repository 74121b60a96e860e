package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// checkDue checks when a message that was just charged or released is due again
// (broker.md, "Charges"). leaseWatch sees only a wait that is too short, and
// lateWatch takes the due time from the machine.
func (s *shadow) checkDue(v machine.View, o *op.Op, d *machine.DeliveryView) {
	if d.State != machine.DeliveryWaiting {
		return
	}
	var least, most clock.Duration
	switch isNack := o.Kind == op.KindNack; {
	case isNack && o.Flags&op.FlagDelay != 0:
		least = clock.Duration(min(op.LogMillis(o.DelayMillis), machine.DelayMillisMax)) * clock.Millisecond
		most = least
	case !isNack || o.Reason != op.NackRelease:
		g, _ := v.Group(o.Group)
		of, m, from := scope{g.Topic, g.ID}, &s.n.w.settings, s.n.late.knowsAt()
		base, limit := m.since(of, op.SettingBackoffBase, from), m.since(of, op.SettingBackoffMax, from)
		least = min(doubled(base.low, limit.low, int(d.Charges))*9/10, clock.Duration(limit.low))
		most = min(doubled(base.high, limit.high, int(d.Charges))*11/10, clock.Duration(limit.high))
	}
	_, _, now := v.Applied()
	if wait := clock.Duration(d.Due-now) * clock.Millisecond; wait < least-rounding || wait > most+rounding {
		s.n.w.note(PropertyDueTime, "group %d: after the op %v, sequence %d with %d charges is due in %d ms, and not in %d to %d ms", o.Group, o.Kind, d.Sequence, d.Charges, wait.Millis(), least.Millis(), most.Millis())
	}
}

// doubled returns the backoff after a number of charges, without its jitter.
// Far above the limit it grows no more.
func doubled(base, limit int64, charges int) clock.Duration {
	for i := 1; i < charges && base < 2*limit; i++ {
		base *= 2
	}
	return clock.Duration(base)
}
