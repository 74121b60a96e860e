package machinesim

// This file has the actions that concern costs and rate limits. It also checks
// the cost of each job start, because the queue model does not know that a
// workflow which wakes up costs less.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// startKind says what preceded a start of a job, which decides the start's
// cost.
type startKind uint8

const (
	afterAnyOther startKind = iota
	afterWait
	afterBudget // the job was suspended at a metered step, to wait for its rate limit
)

// wakes tracks whether a job's last start and its next start follow a wait, and
// what the last one cost.
type wakes struct {
	last, next startKind
	isOpen     bool  // the job's latest run has not been nacked or suspended
	estimate   int64 // the cost charged for the last start, or 0 once the run has reported a cost
}

func (l *Leader) hasCosts() bool { return l.Plan.Knob("costs") != 0 }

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
	if s == op.SettingMaxBurst && l.rand.Bool(300) {
		s = op.SettingMaxBurstPerKey
	}
	l.apply(op.NewSet(g.Topic, 0, op.Overrides("").With(s, value)))
}

func (l *Leader) setFairByCost(g machine.GroupView) {
	if l.hasCosts() {
		l.apply(op.NewSet(g.Topic, 0, op.Overrides("").With(op.SettingFair, 1).With(op.SettingFairByCost, oneOf[uint64](l.rand, 0, 1, 1))))
	}
}

// meter applies a metered step, which suspends the job if its rate limit is in
// debt. Half of the time the run first reports a cost, which may cause a debt.
func (l *Leader) meter(j *job, delivery op.DeliveryID) {
	if !l.hasCosts() || !l.hasWorkflows() {
		return
	}
	if l.rand.Bool(500) {
		l.apply(op.NewCharge(j.Origin, delivery, uint32(l.cost())))
	}
	hold := oneOf(l.rand, 0, 0, 0, op.WorkflowHold)
	l.step(j, op.WorkflowChange{Action: op.WorkflowMeter, Flags: hold, Job: j.Origin, Delivery: delivery, Millis: op.NoTimeout})
}

func (l *Leader) limitKey(g machine.GroupView) {
	c := op.LimitChange{Key: string(l.name())}
	for _, s := range [...]op.Setting{op.SettingMaxRatePerKey, op.SettingMaxBurst, op.SettingMaxRunningPerKey} {
		if l.rand.Bool(400) {
			c.Limits = c.Limits.With(s, l.drawLimit(s))
		}
	}
	if l.rand.Bool(300) {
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
	for key := l.view.Budgets().NextLimitedKey(g.ID, ""); key != ""; key = l.view.Budgets().NextLimitedKey(g.ID, key) {
		l.changeLimit(g, op.LimitChange{Key: key})
		if l.view.Budgets().KeyLimit(g.ID, key, l.now()).Paused {
			l.changeLimit(g, op.LimitChange{Key: key, Resume: true})
		}
	}
}

// nextCost returns what the next start of a job must cost.
func (l *Leader) nextCost(j *job) int64 {
	cost, _ := joboption.Cost.NumberIn(j.record.Headers)
	switch {
	case j.wakes.next != afterWait:
		return max(int64(cost), 1)
	case joboption.FreeWakes.In(j.record.Headers) != nil:
		return 0
	}
	return 1
}

// bucketsOf returns the rate limit buckets that op o depends on. For a dispatch
// (KindDeal) they are the group's bucket, followed by the bucket of each step's
// key. For a metered step they are those of its job. For other ops it returns
// nil.
func (l *Leader) bucketsOf(o *op.Op) (buckets []machine.LimitView) {
	if c := o.WorkflowChange(); c.Action == op.WorkflowMeter {
		return l.bucketsOfJob(l.byPlace[c.Job])
	}
	if o.Kind != op.KindDeal || !l.hasCosts() {
		return nil
	}
	buckets = append(buckets, l.view.Budgets().GroupLimit(o.Group, l.now()))
	for i := range o.Steps() {
		j := l.jobAt(o.Group, o.Step(i).Partition, o.Step(i).Sequence)
		buckets = append(buckets, l.view.Budgets().KeyLimit(o.Group, string(j.record.Key), l.now()))
	}
	return buckets
}

// bucketsOfJob returns the buckets of a job's group and key, if they exist.
func (l *Leader) bucketsOfJob(j *job) []machine.LimitView {
	if j == nil {
		return nil
	}
	if _, exists := l.view.Group(j.Group); !exists {
		return nil
	}
	return []machine.LimitView{l.view.Budgets().GroupLimit(j.Group, l.now()), l.view.Budgets().KeyLimit(j.Group, string(j.record.Key), l.now())}
}

// followCosts checks the costs that an applied op has charged, and updates the
// wakes of its job. before is the result of bucketsOf from before the op.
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
	case o.Kind == op.KindCharge && !o.Refund:
		j.wakes.estimate = 0
	case c.Action == op.WorkflowMeter:
		l.checkMeter(j, &c, res, before)
	case o.Kind == op.KindNack && o.Reason >= op.NackUnseen, c.Action == op.WorkflowDiverge && !res.Deduplicated:
		j.wakes = wakes{next: j.wakes.last}
	case o.Kind == op.KindNack:
		j.wakes = wakes{}
	case res.Workflow.Suspended && !res.Deduplicated:
		j.wakes = wakes{next: afterWait}
	}
}

// checkMeter checks whether a metered step was right to wait. It must wait if
// its key is paused, or if a debt exceeds the run's own estimated cost. It must
// not wait without a pause or a debt.
func (l *Leader) checkMeter(j *job, c *op.WorkflowChange, res *machine.Result, buckets []machine.LimitView) {
	lowest, isPaused := min(buckets[0].Balance, buckets[1].Balance), buckets[1].Paused
	waits := res.Workflow.Suspended
	if c.Flags&op.WorkflowHold != 0 || res.Cancelled {
		waits = l.view.Budgets().MeteredWait(j.Origin, 0) != nil
	}
	mayWait, mustWait := isPaused || lowest < 0, isPaused || lowest+j.wakes.estimate < 0
	knowsKey := !l.view.LacksIndex(j.Group)
	if knowsKey && (waits && !mayWait || mustWait && !waits) {
		l.Fail(actor.PropertyLimits, "a metered step of %+v waits: %t, with an estimate of %d and the buckets %+v", j.Origin, waits, j.wakes.estimate, buckets)
	}
	if res.Workflow.Suspended {
		j.wakes = wakes{next: afterBudget}
	}
}

// checkCharges checks that dispatch op o has taken exactly the costs of its job
// starts from the buckets. want has the buckets from before the op, and is
// modified.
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
		j.wakes = wakes{last: j.wakes.next, isOpen: true, estimate: cost}
		required := cost
		if j.wakes.last == afterBudget {
			required = 1
		}
		for k := range want {
			b := &want[k]
			if b.Rate == 0 || k > 0 && b.Key != string(j.record.Key) {
				continue
			}
			if cost > 0 && b.Balance < min(required, int64(b.Burst)) {
				l.Fail(actor.PropertyLimits, "%+v starts with a cost of %d from the bucket %+v", j.Origin, cost, *b)
			}
			b.Balance -= cost
		}
	}
	if got := l.bucketsOf(o); !slices.Equal(got, want) {
		l.Fail(actor.PropertyLimits, "a dispatch leaves the buckets %+v, and the costs of its jobs %+v", got, want)
	}
}

// checkFreeWakes is called when a dispatch finds no job to start. No ready job
// whose wake-up costs nothing may be left then, because rate limits must not
// delay it.
func (l *Leader) checkFreeWakes(g machine.GroupView) {
	for _, j := range l.jobs {
		if j.Group != g.ID || l.nextCost(j) != 0 || l.lookUp(j).State != wire.JobReady {
			continue
		}
		if limit := l.view.Budgets().KeyLimit(g.ID, string(j.record.Key), l.now()); limit.Running == 0 && !limit.Paused {
			l.Fail(actor.PropertyWakeUp, "%+v is ready for a free wake, and is not offered", j.Origin)
		}
	}
}
