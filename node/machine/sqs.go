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

// adoptSQS gives a queue that was made through SQS the settings of format 5
// that make it behave as on AWS. That happens once: when it is made, or when
// the log is raised to 5. The HTTP port cannot do it, because a log of format 4
// refuses these settings, and a later caller may lack the right to change them.
func (m *Machine) adoptSQS(id op.TopicID, fifo bool) {
	t := m.topics.findSQS(id)
	if t == nil {
		return
	}
	ofKind := op.SettingFair
	if fifo {
		ofKind = op.SettingDelayHoldsKey
	}
	m.snapshot.saveTopic(int(id/2), t)
	for _, s := range [...]op.Setting{ofKind, op.SettingDeadLetterOnReceive} {
		t.overrides = t.overrides.With(s, t.overrides.Get(s, 1)) // the topic's own value stays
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
