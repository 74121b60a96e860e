package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// A node that wants to sleep for at least sleepMin is woken earlyBy too soon.
const (
	sleepMin = 20 * clock.Millisecond
	earlyBy  = 3 * clock.Millisecond
)

// deadlineWatch checks that a node asks for every turn that it needs. It gives
// a sleeping node a turn just before its deadline, in which the node must find
// nothing to do. Otherwise an unrelated timer would hide a lost wake-up.
//
// It is for single nodes. A cluster's leader looks at its lease and its peers
// with each heartbeat, and has no timers for them.
type deadlineWatch struct {
	blindCheck
	earlyAt clock.Instant
	sleptAt clock.Instant
}

func (d *deadlineWatch) started(*simNode) { d.earlyAt = clock.Never }

func (d *deadlineWatch) afterTurn(n *simNode) {
	switch {
	case n.w.Now != d.earlyAt || len(n.inputs) > 0:
	case n.w.Waived(PropertyLate, "a node asks for each turn that it needs", waiver.When(n.clockChangedAt >= d.sleptAt, "its clock has changed")):
		// A timer or a schedule may be due early.
	case len(n.out.Disk) > 0:
		n.w.Fail(PropertyLate, "the node had asked for no turn, but had work for the disk: %s", n.disk.Describe(&n.out.Disk[0]))
	case len(n.out.Net)+len(n.out.Answers) > 0:
		n.w.Fail(PropertyLate, "the node had asked for no turn, but had something for a client or an operator")
	}
	d.earlyAt, d.sleptAt = clock.Never, n.w.Now
	if n.deadline != clock.Never && n.deadline.Sub(n.w.Now) >= sleepMin {
		d.earlyAt = n.deadline.Add(-earlyBy)
		n.deadline = d.earlyAt
	}
}
