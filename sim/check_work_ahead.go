package sim

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// checkHolding checks a job that the node lets wait in its worker: one with
// MAY_WAIT, or one beyond the free slots of its receive.
func (r *receiveWatch) checkHolding(x *openReceive, m *wire.Msg) {
	mayWait := m.Flags&wire.FlagMsgMayWait != 0
	isAhead := x.ahead > 0 && x.brought > x.max
	if !mayWait && !isAhead {
		return
	}
	if isAhead {
		r.w.Coverage.Reach("sim.job_ahead")
	}
	g := r.groupOf(x)
	if g == nil {
		return
	}
	// A repeat brings its jobs in another order, and a limit may come after the
	// lease. The worker gives such a job back, which attemptWatch checks.
	hasSameID := func(o checker.Receive) bool { return o.ID == x.id }
	if !mayWait && (x.settings != g.describeSettings() || slices.ContainsFunc(r.w.Rec.Jobs.Receives[:x.index], hasSameID)) {
		return
	}
	model, i := g.models[m.Partition], int(m.Sequence)-1
	if why := model.whyNotHeld(i, m); why != "" {
		model.fail(PropertyWorkAhead, i, "it may wait in its worker for a slot, though %s", why)
	}
}

// groupOf returns the model of a receive's group, or nil.
func (r *receiveWatch) groupOf(x *openReceive) *queueGroup {
	asked := &r.w.Rec.Jobs.Receives[x.index]
	return r.w.queues.sharedGroup(r.n, asked.Topic, asked.Group)
}

// describeSettings returns a text that changes with any setting or key's limit.
func (g *queueGroup) describeSettings() string {
	if g == nil {
		return ""
	}
	return fmt.Sprint(g.own, g.topic.own, g.keyLimits)
}

// whyNotHeld returns why a job needs a free slot, or "".
func (m *jobModel) whyNotHeld(i int, msg *wire.Msg) string {
	if msg.MaxAttempts != 0 && m.jobs[i].failures+1 >= int64(msg.MaxAttempts) {
		return "this is its last attempt"
	}
	if msg.Flags&wire.FlagMsgSuspect != 0 {
		return "it is a suspect"
	}
	for _, s := range []op.Setting{op.SettingMaxRate, op.SettingMaxRunning, op.SettingMaxRatePerKey, op.SettingMaxRunningPerKey} {
		if m.group.keySetting(m.message(i).key, s) != 0 {
			return fmt.Sprint(s, " applies to it")
		}
	}
	return ""
}
