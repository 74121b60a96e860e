package inspect

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// SettingValue is the value of a setting that is in force.
type SettingValue struct {
	Setting op.Setting
	Value   uint64
	Source  string // "group", "topic" or "default"
	Advice  string // for a rate that needs a larger burst
	Warning string // for a value that has no effect, or probably lets more start than was meant
}

// Default returns the value of a setting for topics and groups that do not
// override it.
func (i *Inspector) Default(s op.Setting) uint64 {
	switch broker := i.view.Settings(); s {
	case op.SettingLease:
		return uint64(i.sessions.DefaultLease().Millis())
	case op.SettingAttempts:
		return uint64(broker.DeliveryMaxAttempts)
	case op.SettingBackoffBase:
		return uint64(broker.RetryBackoffBaseMs)
	case op.SettingBackoffMax:
		return uint64(broker.RetryBackoffMaxMs)
	}
	return i.source.Retention().Value(s)
}

// Settings returns all settings of a group, or of its topic if group is 0.
func (i *Inspector) Settings(topic op.TopicID, group op.GroupID) (list []SettingValue) {
	for s := op.Setting(1); s < op.SettingEnd; s++ {
		if group != 0 && !s.Info().OfGroups {
			continue
		}
		list = append(list, i.advised(s, topic, group))
	}
	return list
}

// setting returns the value in force for a group, or for its topic if group is
// 0.
func (i *Inspector) setting(s op.Setting, topic op.TopicID, group op.GroupID) SettingValue {
	// A group cannot undo the pause of its topic.
	topicWins := s == op.SettingPaused && i.view.TopicOverrides(topic).Value(s) != 0
	if v := i.view.GroupOverrides(group).Get(s, op.Unset); v != op.Unset && !topicWins {
		return SettingValue{Setting: s, Value: v, Source: "group"}
	}
	if v := i.view.TopicOverrides(topic).Get(s, op.Unset); v != op.Unset {
		return SettingValue{Setting: s, Value: v, Source: "topic"}
	}
	return SettingValue{Setting: s, Value: i.Default(s), Source: "default"}
}

// advised is setting with its Advice and its Warning.
func (i *Inspector) advised(s op.Setting, topic op.TopicID, group op.GroupID) SettingValue {
	v := i.setting(s, topic, group)
	v.Advice = i.burstAdvice(s, topic, group)
	v.Warning = i.ignoredWarning(v, topic, group)
	if s == op.SettingMaxBurst {
		v.Warning = i.sharedBurstWarning(topic, group)
	}
	if s == op.SettingMaxStarted && v.Value != 0 {
		v.Warning = i.exemptWarning(topic, group)
	}
	if s == op.SettingFairByCost && v.Value != 0 && i.setting(op.SettingFair, topic, group).Value == 0 {
		v.Warning = "fair_by_cost has no effect without fair: set fair=true too"
	}
	return v
}

// ignoredWarning says that a value has no effect on any of the groups for which
// it was set, or returns "".
func (i *Inspector) ignoredWarning(v SettingValue, topic op.TopicID, group op.GroupID) string {
	if v.Source == "default" || v.Value == v.Setting.Info().Default {
		return ""
	}
	groups := []op.GroupID{group}
	if v.Source == "topic" {
		// A topic's value may be meant for groups that come later. Only
		// group_idle_ms gets a warning all the same: an abandoned
		// subscriber that was expected to go away keeps later events on disk.
		if v.Setting != op.SettingGroupIdle {
			return ""
		}
		groups = i.view.Readers(topic)
	}
	why := ""
	for n, id := range groups {
		if n%16 == 15 { // a look at a group's kind costs little
			i.view.Work().Visit(1)
		}
		g, _ := i.view.Group(id)
		if why = whyIgnored(v.Setting, &g); why == "" {
			break
		}
	}
	if why == "" {
		return ""
	}
	return fmt.Sprintf("%v has no effect here, because %s; to end this warning, set %[1]v=default on the %[3]s", v.Setting, why, v.Source)
}

// whyIgnored says why a group accepts a setting and ignores it, or returns "".
// A setting with SharedOnly is not accepted for a partitioned group at all.
func whyIgnored(s op.Setting, g *machine.GroupView) string {
	switch {
	case g.Shared && s == op.SettingGroupIdle:
		return "it deletes only partitioned groups: a subscriber or any other shared group stays until you delete it (mortarmq groups delete)"
	case g.Shared && s == op.SettingRevokeMax:
		return "only partitioned groups are rebalanced"
	case !g.Shared && (s == op.SettingMaxBlocked || s == op.SettingKeepFinished):
		return "it applies only to queues and shared groups"
	case !g.ByKey && (s == op.SettingDelayHoldsKey || s == op.SettingKeyRunFailsTogether):
		return "it applies only to groups with order=key"
	}
	return ""
}

// burstNeeded returns the max_burst with which a rate is reached. Each start is
// late by a timer and a commit, and only a burst lets later ones catch up. Up
// to 10/s that loses little. Above, the starts of 50 ms cover a slow commit.
func burstNeeded(r op.Rate) uint64 {
	if r.Starts*100 <= r.PeriodMillis {
		return 1
	}
	return max(2, (r.Starts*50+r.PeriodMillis-1)/r.PeriodMillis)
}

// burstAdvice names the burst that a setting needs, if that is a rate and
// the burst is too small. Otherwise it returns "".
func (i *Inspector) burstAdvice(s op.Setting, topic op.TopicID, group op.GroupID) string {
	if s.Info().Unit != op.UnitRate {
		return ""
	}
	value := func(s op.Setting) uint64 { return i.setting(s, topic, group).Value }
	rate, burst := op.RateOf(value(s)), value(op.SettingMaxBurst)
	inForce := op.SettingMaxBurst
	if s == op.SettingMaxRatePerKey && value(op.SettingMaxBurstPerKey) != 0 {
		inForce, burst = op.SettingMaxBurstPerKey, value(op.SettingMaxBurstPerKey)
	}
	if burst >= burstNeeded(rate) {
		return ""
	}
	advice := fmt.Sprintf("%v=%v may not be reached with %v=%d: set %[3]v=%[5]d", s, rate, inForce, burst, burstNeeded(rate))
	if i.ratesShareBurst(topic, group) {
		advice += ", which applies to both rates unless you set max_burst_per_key"
	}
	return advice
}

func (i *Inspector) ratesShareBurst(topic op.TopicID, group op.GroupID) bool {
	isSet := func(s op.Setting) bool { return i.setting(s, topic, group).Value != 0 }
	return isSet(op.SettingMaxRate) && isSet(op.SettingMaxRatePerKey) && !isSet(op.SettingMaxBurstPerKey)
}

// sharedBurstWarning says that a max_burst that was chosen for one rate defeats
// the other, or returns "". Providers mostly limit a minute, and a customer's
// budget is mostly for a day, so a burst within those is no cause for a
// warning.
func (i *Inspector) sharedBurstWarning(topic op.TopicID, group op.GroupID) string {
	if !i.ratesShareBurst(topic, group) {
		return ""
	}
	const minuteMillis, dayMillis = 60_000, 86_400_000
	value := func(s op.Setting) uint64 { return i.setting(s, topic, group).Value }
	burst := value(op.SettingMaxBurst)
	var defeated op.Setting
	switch {
	case burst > startsPer(minuteMillis, op.RateOf(value(op.SettingMaxRate))):
		defeated = op.SettingMaxRate
	case burst > startsPer(dayMillis, op.RateOf(value(op.SettingMaxRatePerKey))):
		defeated = op.SettingMaxRatePerKey
	default:
		return ""
	}
	return fmt.Sprintf("max_burst=%d applies to both rates, so that much can start at once despite %v=%s: "+
		"set max_burst_per_key for each key, and max_burst for the whole queue", burst, defeated, defeated.Format(value(defeated)))
}

// startsPer returns what a rate allows in a period. If that is no whole number,
// the rate was written for another period, and the longer of the two counts.
func startsPer(millis uint64, r op.Rate) uint64 {
	starts := r.Starts * millis / r.PeriodMillis
	if r.Starts*millis%r.PeriodMillis != 0 {
		return max(starts, r.Starts)
	}
	return starts
}

// isPaused reports whether a group starts no job because of a pause.
func (i *Inspector) isPaused(g *machine.GroupView) bool {
	return g.Shared && i.setting(op.SettingPaused, g.Topic, g.ID).Value != 0
}
