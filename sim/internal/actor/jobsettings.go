package actor

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has the keeper's changes of settings, and its resets.

// jobSettingArgs are the names that the event set_jobs has for settings.
var jobSettingArgs = map[string]op.Setting{
	"paused": op.SettingPaused, "fair": op.SettingFair, "running": op.SettingMaxRunning, "running_per_key": op.SettingMaxRunningPerKey,
	"rate": op.SettingMaxRate, "rate_per_key": op.SettingMaxRatePerKey, "burst": op.SettingMaxBurst, "jitter": op.SettingRetryJitter,
	"delay_holds_key": op.SettingDelayHoldsKey, "max_blocked": op.SettingMaxBlocked, "unsettled": op.SettingMaxUnsettled,
	"retry_keeps_name": op.SettingRetryKeepsName, "replace_keeps_due": op.SettingReplaceKeepsDue,
	"dead_on_receive": op.SettingDeadLetterOnReceive, "keep_finished": op.SettingKeepFinished,
	"fails_together": op.SettingKeyRunFailsTogether,
}

// groupInBroker returns the name that an event's shared group has inside the
// broker.
func groupInBroker(q *stage.Queue, e *plan.Event) string {
	return cmp.Or(stage.SharedGroupOf(e), wire.DefaultGroupName(q.Name))
}

// set begins the change of settings that an event asks for.
func (k *keeper) set(q *stage.Queue, e *plan.Event) {
	c := &queueChange{queue: q, Query: inspect.Query{Kind: inspect.QuerySet, Topic: q.Name}}
	if e.Int("group") >= 0 {
		c.Topic, c.Group = "", groupInBroker(q, e)
	}
	for _, a := range e.Args {
		// The topic's max_unsettled would also bind its partitioned groups.
		s, ok := jobSettingArgs[a.Name]
		if !ok || s == op.SettingMaxUnsettled && c.Group == "" {
			continue
		}
		value := uint64(a.Value)
		if s.Info().Unit == op.UnitRate {
			value, _ = op.Rate{Starts: value, PeriodMillis: uint64(e.Span("period").Millis())}.Value()
		} else if s == op.SettingKeepFinished {
			value = uint64(e.Span(a.Name).Millis())
		}
		if !e.On("off") || !s.Info().Allows(0) {
			value = cmp.Or(value, op.Unset)
		}
		c.Changes = c.Changes.With(s, value)
	}
	if c.Changes == "" {
		return
	}
	if e.On("paused") {
		k.paused = append(k.paused, c)
	}
	k.add(c)
}

// resumeAll ends the pauses of the plan, so that its queues can drain.
func (k *keeper) resumeAll() {
	for _, c := range k.paused {
		resume := inspect.Query{Kind: inspect.QuerySet, Topic: c.Topic, Group: c.Group, Changes: op.Overrides("").With(op.SettingPaused, op.Unset)}
		k.add(&queueChange{queue: c.queue, Query: resume})
	}
}

// reset begins the reset that an event asks for.
func (k *keeper) reset(q *stage.Queue, e *plan.Event) {
	to := inspect.ResetTo{To: inspect.ResetKind(e.Int("to")), Value: uint64(e.Int("value"))}
	if to.To == inspect.ResetToTime {
		to.Value = uint64(k.w.Leader().Wall()) - to.Value
	}
	k.add(&queueChange{queue: q, Query: inspect.Query{Kind: inspect.QueryGroupReset, Group: groupInBroker(q, e), Reset: to}})
}

// mustWait reports whether a change of settings comes too early. Those of a
// queue go one after the other, so that no pause overtakes its resume.
func (k *keeper) mustWait(c *queueChange) bool {
	if c.Kind != inspect.QuerySet {
		return false
	}
	first := slices.IndexFunc(k.changes, func(o *queueChange) bool { return o.Kind == inspect.QuerySet && o.queue == c.queue })
	return !c.queue.Ready || k.changes[first] != c
}

// givesUp reports whether a change that is refused ends with the fault phase: a
// reset beside workers, or settings that the nodes will never have.
func (k *keeper) givesUp(c *queueChange) bool {
	pinned := slices.ContainsFunc(k.w.nodes, func(n Node) bool {
		_, newer := c.Changes.NewerThan(n.BinaryVersion())
		return newer || n.BinaryVersion() < op.VersionFifth
	})
	return k.w.Quiesced && (c.Kind == inspect.QueryGroupReset || c.Kind == inspect.QuerySet && pinned)
}

// limitsRunning reports whether the plan ever limits the running jobs of a
// queue.
func (w *Actors) limitsRunning(q *stage.Queue) bool {
	return slices.ContainsFunc(w.Plan.Events, func(e plan.Event) bool {
		return e.Kind.Name == "set_jobs" && w.QueueOf(&e) == q && e.Int("running")+e.Int("running_per_key") > 0
	})
}
