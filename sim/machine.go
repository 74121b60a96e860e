package sim

import (
	"bytes"
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/machinesim"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/wire"
)

// checkEvery is the interval, in ops, at which the state machine's invariants
// are checked.
const checkEvery = 16

// retirementsMax limits how often the end of a run lets all retention periods
// pass. Once is not enough, because some periods begin only when another has
// ended.
const retirementsMax = 20

// machineRun is a run of the small simulator: a world without nodes, whose
// models follow one state machine. It implements machinesim.Models.
type machineRun struct {
	*world
	machine *machine.Machine
	events  map[eventPlace][]byte // the events of all job histories
}

func runMachine(w *world) *Result {
	r := &machineRun{world: w, machine: withLimits(w.Plan, machine.New()), events: map[eventPlace][]byte{}}
	w.Inapplicable = PropertyAsAsked                   // there are no sessions that turn requests into ops
	w.leader = &simNode{w: w, health: &stage.Health{}} // a stub, because the models query the leader's health
	w.checkpoints.started(w.leader)
	w.jobHistory.started(w.leader)

	v, leader := r.machine.View(), machinesim.New(w.Stage, r.machine, r, w.actors.ModelledQueues())
	w.Guard("the state machine", func() {
		leader.Play()
		w.jobHistory.compareAll(w, v, r.events)
		leader.Drain()
		w.jobHistory.compareAll(w, v, r.events)
		w.actors.CheckHooksStored()
		leftovers := r.machine.Leftovers
		for i := 0; i < retirementsMax && len(leftovers()) > 0; i++ {
			leader.Retire()
		}
		if tables := leftovers(); len(tables) > 0 {
			w.Fail(PropertyLeak, "long after all jobs and retention have ended, the machine keeps %v", tables)
		}
	})
	w.recordReached()
	w.showHistory()
	result := w.result()
	ops, _, _ := v.Applied()
	result.Operations = uint64(ops)
	return result
}

func (r *machineRun) Planned(deal *op.Op, now op.LogMillis) {
	v, g := r.machine.View(), r.queues.groups[deal.Group]
	if g == nil {
		return
	}
	g.checkExpiry(deal)
	g.judgeDeal(g.clone(), v, deal, now, func(jobs []jobStart) []jobStart { return jobs })
	for _, m := range g.models {
		if seq := m.ready(now, v.Delays().Downtime()); seq != 0 && deal.Steps() == 0 {
			m.fail(PropertyReceiverWaits, int(seq)-1, "it could start at %d, and is not offered", now)
		}
	}
}

func (r *machineRun) Applied(h *op.Header, o *op.Op, res *machine.Result) {
	if r.Stopped {
		return
	}
	v := r.machine.View()
	if r.options.Trace != nil {
		r.Trace("applies %d: %s: %v %s", h.Number, describeOp(o), res.Code, res.Message)
	}
	r.RecordOf("op ", o.Kind.String(), stage.Named("code", res.Code, res.Code.String()),
		stage.Int("sequence", res.Sequence), stage.Int("due", res.Due), stage.Int("count", res.Count))
	if res.Code == wire.CodeOK {
		r.jobHistory.follow(r.world, v, h, o, res)
	}
	for _, e := range v.History().Records() {
		r.events[eventPlace{e.Topic, e.Sequence}] = bytes.Clone(e.Value)
	}
	r.queues.followOp(v, h, o, res)
	r.actors.FollowWorkflows(v, o, res, "")
	r.actors.FollowEntities(v, o, res, "")
	if r.Plan.Knob("variety") != 0 {
		r.checkpoints.follow(r.world, h, o, res)
	}
	if h.Number%checkEvery != 0 {
		return
	}
	if err := r.machine.Check(); err != nil {
		r.Fail(PropertyInvariant, "%v", err)
	}
}

// describeOp formats an op for the trace. It shows the random choices of an
// action, which the plan does not record.
func describeOp(o *op.Op) string {
	sequence := uint64(o.Sequence) | o.IDReuse | o.MembershipEpoch
	text := fmt.Sprintf("%v topic=%d job={%d %d %d} delivery=%d", o.Kind, o.Topic, o.Group, o.Partition, sequence, o.Delivery)
	switch o.Kind {
	case op.KindWorkflow:
		text = "workflow"
	case op.KindPublish:
		text += fmt.Sprintf(" key=%s name=%s replace=%t priority=%v delay=%d headers=%q", o.Key, o.Name, o.Replace, o.Priority, o.Delay(), o.Headers)
	case op.KindDeal:
		for i := range o.Steps() {
			text += fmt.Sprintf(" action %d for {%d %d %d}", o.Step(i).Action, o.Group, o.Step(i).Partition, o.Step(i).Sequence)
		}
	case op.KindLimit:
		text += fmt.Sprintf(" %#v", *o.Limit)
	case op.KindSet:
		setting, value := o.Changes.At(0)
		text += fmt.Sprintf(" %v=%s", setting, setting.Format(value))
	case op.KindCancel, op.KindRetry:
		text += fmt.Sprintf(" sequence=%d state=%v", o.JobAt(0), o.OnlyState)
	default:
		reason := o.Reason
		if o.Kind == op.KindConfigure || o.Kind == op.KindCharge {
			reason = o.Append(nil)[2] // their switches, as the layout packs them
		}
		text += fmt.Sprintf(" cause=%d reason=%d millis=%d origin=%v", o.Cause|o.Variant, reason, o.DelayMillis|o.LeaseMillis|o.OutageMillis|o.Cost, o.Origin)
	}
	if c := o.WorkflowChange(); c.Action != 0 {
		text += fmt.Sprintf(" %v %s job=%v delivery=%d flags=%x index=%d millis=%d id=%d checked=%t signal=%s value=%q",
			c.Action, c.Key(), c.Job, c.Delivery, c.Flags, c.Number(), int64(c.Millis|uint64(c.Opening)),
			c.ID|c.Retries|c.HookQueue|uint64(c.Rerun), c.Checked, c.Signal, c.Value)
	}
	return text
}
