package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: a list of delayed jobs passes an indexed backlog in one step.
func TestDelayedJobBehindIndexedBacklog(t *testing.T) {
	d := newDispatcher(t, false)
	d.set(op.SettingFair, 1)
	for range 100 {
		d.add(0, "k", wire.PriorityNormal, 0)
	}
	d.add(0, "k", wire.PriorityNormal, 60_000)
	if next := d.v.NextJob(d.group, 0, wire.JobDelayed, JobPosition{}, d.h.LogTime); next.Sequence != 101 {
		t.Errorf("the first job that may be delayed is %d", next.Sequence)
	}
}

// Goal: the next entry behind an indexed backlog is found without a walk
// through the entries before it.
func TestEntryBehindIndexedBacklog(t *testing.T) {
	const before, backlog = 1000, 4000
	d := newDispatcher(t, false)
	lease := func(seq op.Sequence) {
		o := op.NewDeal(d.group, &op.Op{})
		o.Delivery = op.DeliveryID(seq)
		o.AppendStep(op.Step{Action: op.ActionLease, Sequence: seq, Receive: 1, LeaseMillis: 1000})
		d.must(o)
	}
	for seq := op.Sequence(1); seq <= before+backlog; seq++ {
		if d.add(0, "", wire.PriorityNormal, 0); seq <= before {
			lease(seq)
		}
	}
	d.add(0, "", wire.PriorityHigh, 0)
	lease(before + backlog + 1)

	work := *d.v.Work()
	next := d.v.NextJob(d.group, 0, wire.JobSuspended, JobPosition{Sequence: backlog}, d.h.LogTime)
	if next.Sequence != before+backlog+1 || *d.v.Work() != work {
		t.Errorf("found job %d, and the work rose from %v to %v", next.Sequence, work, *d.v.Work())
	}
}
