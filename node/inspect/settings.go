package inspect

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// SettingValue is the value of a setting that is in force.
type SettingValue struct {
	Setting op.Setting
	Value   uint64
	Source  string // "group", "topic" or "default"
	Advice  string // for a rate that needs a larger max_burst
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

// advised is setting with its Advice.
func (i *Inspector) advised(s op.Setting, topic op.TopicID, group op.GroupID) SettingValue {
	v := i.setting(s, topic, group)
	v.Advice = i.burstAdvice(s, topic, group)
	return v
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

// burstAdvice names the max_burst that a setting needs, if that is a rate and
// the burst is too small. Otherwise it returns "".
func (i *Inspector) burstAdvice(s op.Setting, topic op.TopicID, group op.GroupID) string {
	if s.Info().Unit != op.UnitRate {
		return ""
	}
	value := func(s op.Setting) uint64 { return i.setting(s, topic, group).Value }
	rate, burst := op.RateOf(value(s)), value(op.SettingMaxBurst)
	if burst >= burstNeeded(rate) {
		return ""
	}
	advice := s.String() + "=" + rate.String() + " may not be reached with max_burst=" + utoa(burst) + ": set max_burst=" + utoa(burstNeeded(rate))
	if value(op.SettingMaxRate) != 0 && value(op.SettingMaxRatePerKey) != 0 {
		advice += ", which applies to both rates"
	}
	return advice
}

// isPaused reports whether a group starts no job because of a pause.
func (i *Inspector) isPaused(g *machine.GroupView) bool {
	return g.Shared && i.setting(op.SettingPaused, g.Topic, g.ID).Value != 0
}
