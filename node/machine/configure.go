package machine

import (
	"cmp"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// AllAttributesBytesMax bounds the attributes of all topics together.
const AllAttributesBytesMax = 64 << 20

// configure creates a topic with its settings, attributes and queue, or changes
// one. It checks everything first, so nobody sees a half-created queue (M1).
func (m *Machine) configure(o *op.Op, res *Result) {
	c := o.Configuration()
	if wire.CheckTopicName(o.Name) != nil {
		res.refuse(wire.CodeInvalidTopic, "the name is not valid, or it ends in .dlq")
		return
	}
	if target := c.DeadLetterTopic; target != "" && (target == c.Topic || wire.CheckTopicName(o.Key) != nil) {
		res.refuse(wire.CodeInvalidTopic, "the dead-letter topic must be another topic, and not a NAME.dlq")
		return
	}
	found, exists := m.View().TopicByName(o.Name)
	if !exists && !c.Create {
		res.refuse(wire.CodeUnknownTopic, "no such topic: declare it first")
		return
	}
	if c.Queue && !m.admitsShared(found.ID, wire.DefaultGroupName(c.Topic), c.ByKey, res) {
		return
	}
	changes := !exists || !c.Create
	attributes := found.Attributes.Changed(c.Attributes)
	if changes && !m.topics.admitsAttributes(found.Attributes, attributes, res) {
		return
	}

	create := op.Op{Name: o.Name, Partitions: c.Partitions}
	create.AllowIDReuse(o.IDReuse())
	if !exists && c.Queue {
		create.Partitions = cmp.Or(c.Partitions, 1)
	}
	if m.createTopic(&create, res); res.Code != wire.CodeOK {
		return
	}
	if changes {
		t, _ := m.topics.find(res.TopicID)
		m.snapshot.saveTopic(int(res.TopicID/2), t)
		t.overrides = t.overrides.Changed(c.Settings)
		m.topics.attributeBytes += len(attributes) - len(t.attributes)
		t.attributes = attributes
		if c.SetDeadLetterTopic {
			t.deadLetterTopic = c.DeadLetterTopic
		}
	}
	if c.Queue && !exists {
		m.adoptSQS(res.TopicID, c.ByKey, 0, m.settings.Version)
	}
	if c.Queue {
		res.Group = m.ensureShared(res.TopicID, wire.DefaultGroupName(c.Topic), startEarliest, c.ByKey).id
	}
	if exists {
		m.mutation++
	}
}

// admitsAttributes reports whether a topic's attributes may change from before
// to after. If not, it refuses the op.
func (t *topicTable) admitsAttributes(before, after op.Attributes, res *Result) bool {
	switch {
	case !after.Valid():
		res.refuse(wire.CodeMutationNotPackable, "a topic has at most 256 attributes, with 32 KiB together: remove some")
	case t.attributeBytes+len(after)-len(before) > AllAttributesBytesMax:
		res.refuse(wire.CodeQuotaExceeded, "the attributes of all topics take 64 MiB: remove some, or delete topics")
	default:
		return true
	}
	return false
}

// AttributeBytes returns how much of AllAttributesBytesMax is used.
func (v View) AttributeBytes() int { return v.m.topics.attributeBytes }
