package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// sqsMark is the attribute that the HTTP port gives to each queue that is made
// through SQS.
const sqsMark = "sqs.CreatedTimestamp"

// findSQS returns a topic if it was made through SQS, or nil.
func (t *topicTable) findSQS(id op.TopicID) *topic {
	pair, dlq := t.find(id)
	if pair == nil || dlq != 0 {
		return nil
	}
	for name := range pair.attributes.All() {
		if name == sqsMark {
			return pair
		}
	}
	return nil
}

// adoptSQS gives a queue that was made through SQS the settings that make it
// behave as on AWS: those of the format versions above from, up to to. That
// happens when it is made, and when the log is raised. The HTTP port cannot do
// it, because an older log refuses these settings, and a later caller may lack
// the right to change them.
func (m *Machine) adoptSQS(id op.TopicID, fifo bool, from, to uint8) {
	t := m.topics.findSQS(id)
	if t == nil {
		return
	}
	settings := []op.Setting{op.SettingDeadLetterOnReceive, op.SettingFair}
	if fifo {
		settings = []op.Setting{op.SettingDeadLetterOnReceive, op.SettingDelayHoldsKey, op.SettingKeyRunFailsTogether}
	}
	for _, s := range settings {
		if since := s.Info().Since; from < since && since <= to {
			m.snapshot.saveTopic(int(id/2), t)
			t.overrides = t.overrides.With(s, t.overrides.Get(s, 1)) // the topic's own value stays
		}
	}
}

// PurgeForgetsIDs reports whether a purge of a group raises its topic's
// dedup_generation: the group is that of a FIFO queue of SQS.
func (v View) PurgeForgetsIDs(id op.GroupID) bool {
	g := v.m.groups.find(id)
	if g == nil || !wire.IsDefaultGroup(g.name) || v.m.settings.Version < op.VersionFifth {
		return false
	}
	return g.shared.byKey && v.m.topics.findSQS(g.topic) != nil
}
