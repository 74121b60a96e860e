package small

// This file has the actions about costs. It also checks the cost of each start,
// because the model of queues knows no wakes.

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/wire"
)

// wakes says which starts of a job follow a wait.
type wakes struct {
	last, next bool
	isOpen     bool // no worker has ended the last one
}

func (l *Leader) hasCosts() bool { return l.Plan.Knob("costs") != 0 && l.has(feature.Costs) }

func (l *Leader) cost() int64 { return oneOf[int64](l.rand, 0, 0, 1, 2, 3, 5, 10, 40) }

func (l *Leader) drawLimit(s op.Setting) uint64 {
	switch s {
	case op.SettingMaxBurst:
		return oneOf[uint64](l.rand, 1, 5, 10, 50)
	case op.SettingMaxRunningPerKey:
		return oneOf[uint64](l.rand, 0, 1, 2)
	default:
		return oneOf[uint64](l.rand, 0, 3600, 70_000, 360_000, 3_600_000)
	}
}

func (l *Leader) setRate(g machine.GroupView) {
	s := oneOf(l.rand, op.SettingMaxRate, op.SettingMaxRatePerKey, op.SettingMaxBurst)
	value := l.drawLimit(s)
	if s == op.SettingMaxBurst && l.has(op.SettingMaxBurstPerKey.Info().Since) && l.rand.Bool(300) {
		s = op.SettingMaxBurstPerKey
	}
	l.apply(op.NewSet(g.Topic, 0, op.Overrides("").With(s, value)))
}

func (l *Leader) limitKey(g machine.GroupView) {
	c := op.LimitChange{Key: string(l.name())}
	for _, s := range [...]op.Setting{op.SettingMaxRatePerKey, op.SettingMaxBurst, op.SettingMaxRunningPerKey} {
		if l.rand.Bool(400) {
			c.Limits = c.Limits.With(s, l.drawLimit(s))
		}
	}
	if l.has(feature.KeyPauses) && l.rand.Bool(300) {
		pause := l.rand.Bool(400)
		c = op.LimitChange{Key: c.Key, Pause: pause, Resume: !pause}
	}
	l.changeLimit(g, c)
}

func (l *Leader) changeLimit(g machine.GroupView, c op.LimitChange) {
	if l.hasCosts() {
		l.apply(op.NewLimit(g.Topic, g.ID, c))
	}
}

func (l *Leader) removeKeyLimits(g machine.GroupView) {
	for key := l.view.NextLimitedKey(g.ID, ""); key != ""; key = l.view.NextLimitedKey(g.ID, key) {
		l.changeLimit(g, op.LimitChange{Key: key})
		if l.view.KeyLimit(g.ID, key, l.now()).Paused {
			l.changeLimit(g, op.LimitChange{Key: key, Resume: true})
		}
	}
}

// nextCost returns what the next start of a job must cost.
func (l *Leader) nextCost(j *job) int64 {
	cost, _ := joboption.Cost.NumberIn(j.record.Headers)
	switch {
	case !j.wakes.next:
		return max(int64(cost), 1)
	case joboption.FreeWakes.In(j.record.Headers) != nil:
		return 0
	}
	return 1
}

// bucketsOf returns the bucket of a Deal's group, and then that of each step's
// key. It returns none for another op.
func (l *Leader) bucketsOf(o *op.Op) (buckets []machine.LimitView) {
	if o.Kind != op.KindDeal || !l.hasCosts() {
		return nil
	}
	buckets = append(buckets, l.view.GroupLimit(o.Group, l.now()))
	for i := range o.Steps() {
		j := l.jobAt(o.Group, o.Step(i).Partition, o.Step(i).Sequence)
		buckets = append(buckets, l.view.KeyLimit(o.Group, string(j.record.Key), l.now()))
	}
	return buckets
}

// followCosts follows an op. before is what bucketsOf has returned before it.
func (l *Leader) followCosts(o *op.Op, res *machine.Result, before []machine.LimitView) {
	c, j := o.WorkflowChange(), l.jobAt(o.Group, o.Partition, o.Sequence)
	if o.Kind == op.KindWorkflow {
		j = l.byPlace[c.Job]
	}
	switch {
	case res.Code != wire.CodeOK:
	case o.Kind == op.KindDeal:
		l.checkCharges(o, before)
	case o.Kind == op.KindGroupReset:
		for _, j := range l.jobs {
			if j.Group == o.Group && j.Partition == o.Partition {
				j.wakes = wakes{}
			}
		}
	case j == nil || !j.wakes.isOpen:
	case o.Kind == op.KindNack:
		j.wakes = wakes{next: o.Reason >= op.NackUnseen && j.wakes.last}
	case res.Workflow.Suspended && !res.Deduplicated:
		j.wakes = wakes{next: c.Action != op.WorkflowDiverge || j.wakes.last}
	}
}

// checkCharges checks that a Deal has taken exactly the costs of its starts.
func (l *Leader) checkCharges(o *op.Op, want []machine.LimitView) {
	for i := range o.Steps() {
		j := l.jobAt(o.Group, o.Step(i).Partition, o.Step(i).Sequence)
		if o.Step(i).Action != op.ActionLease || l.entry(j).Delivery != o.Delivery+op.DeliveryID(i) {
			continue
		}
		if want != nil && want[i+1].Paused {
			l.Fail(actor.PropertyLimits, "%+v starts while its key is paused", j.Origin)
		}
		cost := l.nextCost(j)
		j.wakes = wakes{last: j.wakes.next, isOpen: true}
		for k := range want {
			b := &want[k]
			if b.Rate == 0 || k > 0 && b.Key != string(j.record.Key) {
				continue
			}
			if cost > 0 && b.Balance < min(cost, int64(b.Burst)) {
				l.Fail(actor.PropertyLimits, "%+v starts with a cost of %d from the bucket %+v", j.Origin, cost, *b)
			}
			b.Balance -= cost
		}
	}
	if got := l.bucketsOf(o); !slices.Equal(got, want) {
		l.Fail(actor.PropertyLimits, "a dispatch leaves the buckets %+v, and the costs of its jobs %+v", got, want)
	}
}

// checkFreeWakes checks that no rate holds back a free wake in a group that
// starts nothing.
func (l *Leader) checkFreeWakes(g machine.GroupView) {
	for _, j := range l.jobs {
		if j.Group != g.ID || !j.wakes.next || l.nextCost(j) != 0 || l.lookUp(j).State != wire.JobReady {
			continue
		}
		if limit := l.view.KeyLimit(g.ID, string(j.record.Key), l.now()); limit.Running == 0 && !limit.Paused {
			l.Fail(actor.PropertyWakeUp, "%+v is ready for a free wake, and is not offered", j.Origin)
		}
	}
}
