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
		list = append(list, i.setting(s, topic, group))
	}
	return list
}

// setting returns the value in force for a group, or for its topic if group is
// 0.
func (i *Inspector) setting(s op.Setting, topic op.TopicID, group op.GroupID) SettingValue {
	// A group cannot undo the pause of its topic.
	topicWins := s == op.SettingPaused && i.view.TopicOverrides(topic).Value(s) != 0
	if v := i.view.GroupOverrides(group).Get(s, op.Unset); v != op.Unset && !topicWins {
		return SettingValue{s, v, "group"}
	}
	if v := i.view.TopicOverrides(topic).Get(s, op.Unset); v != op.Unset {
		return SettingValue{s, v, "topic"}
	}
	return SettingValue{s, i.Default(s), "default"}
}

// isPaused reports whether a group starts no job because of a pause.
func (i *Inspector) isPaused(g *machine.GroupView) bool {
	return g.Shared && i.setting(op.SettingPaused, g.Topic, g.ID).Value != 0
}
