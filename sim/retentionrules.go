package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// retentionArgs are the plan's names for the retention settings, as knobs and
// as arguments of a set event.
var retentionArgs = []string{"retention_settled", "retention_grace", "retention_age", "retention_bytes", "retention_force", "dlq_retention", "group_idle"}

// retentionRules are the settings of retention at the last op that was applied.
// They follow the Sets in the log, not a node's state. So no op may use a value
// that a Set before it has replaced.
type retentionRules struct {
	w            *world
	broker       op.Overrides
	own          map[scope]op.Overrides
	longestGrace clock.Duration
}

// newRetentionRules uses the broker's defaults if the plan sets none of the
// knobs.
func newRetentionRules(w *world) retentionRules {
	r := retentionRules{w: w, own: map[scope]op.Overrides{}, longestGrace: w.Plan.Span("retention_grace")}
	if slices.ContainsFunc(retentionArgs, func(name string) bool { return w.Plan.Knob(name) != 0 }) {
		for _, name := range retentionArgs {
			s := settingArgs[name]
			r.broker = r.broker.With(s, uint64(w.Plan.Knob(name)/planUnit(s)))
		}
	}
	return r
}

// onApplied is called for each op that succeeds.
func (r *retentionRules) onApplied(v machine.View, o *op.Op, res *machine.Result) {
	switch {
	case o.Kind == op.KindConfigure:
		r.onConfigured(o.Configuration(), res)
	case o.Kind == op.KindSet:
		of := scope{o.Topic, o.Group}
		if g, ok := v.Group(o.Group); ok {
			of.topic = g.Topic
		}
		r.own[of] = r.own[of].Changed(o.Changes())
		r.longestGrace = max(r.longestGrace, r.grace(of.topic))
	case o.Kind == op.KindEpochStart && r.w.Waived(PropertyRetention, "a Set outlasts a restart", r.w.model.ifBeyondAlone()):
		for of := range r.own { // order-free: each on its own
			if r.own[of] = v.TopicOverrides(of.topic); of.group != 0 {
				r.own[of] = v.GroupOverrides(of.group)
			}
		}
	}
}

// onConfigured follows a Configure. One that may create its topic changes no
// topic that exists.
func (r *retentionRules) onConfigured(c op.Configuration, res *machine.Result) {
	of, made := scope{topic: res.TopicID}, res.Created == machine.CreatedNew
	if made && c.Queue {
		r.own[of] = op.Overrides("").With(op.SettingRetentionSettled, 1)
	}
	if made || !c.Create {
		r.own[of] = r.own[of].Changed(c.Settings)
	}
	r.longestGrace = max(r.longestGrace, r.grace(of.topic))
}

// in returns the setting in force for a group, or for a topic that is not a
// dead-letter topic.
func (r *retentionRules) in(of scope, s op.Setting) uint64 {
	return r.own[of].Get(s, r.own[scope{topic: of.topic}].Get(s, r.broker.Get(s, s.Info().Default)))
}

// sourceScope returns the scope whose settings apply to a topic's records. A
// dead-letter topic uses those of its source.
func sourceScope(t op.TopicID) scope { return scope{topic: (t - 1) | 1} }

func (r *retentionRules) takesSettled(t op.TopicID) bool {
	return t%2 == 1 && r.in(sourceScope(t), op.SettingRetentionSettled) != 0
}

func (r *retentionRules) grace(t op.TopicID) clock.Duration {
	return clock.Duration(r.in(sourceScope(t), op.SettingRetentionGrace)) * clock.Millisecond
}

func (r *retentionRules) forced(t op.TopicID) bool {
	return r.in(sourceScope(t), op.SettingRetentionForce) != 0
}

// limits returns the age in ms and the size beyond which records are removed. 0
// means no limit.
func (r *retentionRules) limits(t op.TopicID) (age uint64, size int64) {
	of := sourceScope(t)
	if t%2 == 0 {
		return r.in(of, op.SettingDeadLetterRetention), 0
	}
	return r.in(of, op.SettingRetentionMillis), int64(r.in(of, op.SettingRetentionBytes))
}

// seen records for coverage that a setting took effect, if an operator set it.
func (r *retentionRules) seen(of scope, s op.Setting) {
	r.w.settings.seen(s, r.w.settings.since(of, s, r.w.Now))
}

// seeTrim records for coverage the settings that are the only possible cause of
// a Trim.
func (r *retentionRules) seeTrim(t op.TopicID, settled bool) {
	of := sourceScope(t)
	switch age, size := r.limits(t); {
	case t%2 == 0:
		r.seen(of, op.SettingDeadLetterRetention)
	case age == 0 && size == 0:
		r.seen(of, op.SettingRetentionSettled)
		r.seen(of, op.SettingRetentionGrace)
	case settled:
	case size == 0:
		r.seen(of, op.SettingRetentionMillis)
	case age == 0:
		r.seen(of, op.SettingRetentionBytes)
	}
}
