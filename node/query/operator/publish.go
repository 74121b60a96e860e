package operator

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// Publish stores one message, which must respect the size limits of a PUB
// frame. It has no producer id, so nothing deduplicates it.
type Publish struct {
	Topic               string
	Key, Value, Headers []byte
	Priority            wire.Priority
	Login               *access.Login // if set, the user whose quotas it uses
	// CopyOf is the job in Topic that this one reruns, or zero. Only a rerun
	// may have a label in its Headers.
	CopyOf machine.JobPlace
}

func (q Publish) About() query.About { return query.About{Topic: q.Topic} }

// Answer returns where the message was stored.
func (q Publish) Answer(c *Change, a *machine.JobPlace) {
	if c.resume = nil; q.CopyOf.Sequence != 0 && c.node.Sessions().ErasureIsBeginning() {
		c.resume, c.Next = func() { q.Answer(c, a) }, c.node.Now().Add(changePause)
		return
	}
	t, ok := c.view.TopicByName([]byte(q.Topic))
	bytesMax := c.view.TopicOverrides(t.ID).Get(op.SettingMessageBytes, c.node.Inspector().Default(op.SettingMessageBytes))
	label, published := op.CutLabel(q.Headers)
	if ok {
		published = c.takeStamp(t.ID, q.Key, published)
	}
	switch {
	case !ok:
		c.end(wire.CodeUnknownTopic, inspect.TextNoTopic)
	case t.IsTwin:
		c.end(wire.CodeInvalidTopic, "a dead-letter topic accepts no publishes")
	case uint64(len(q.Value)+len(published)) > bytesMax:
		c.end(wire.CodeMalformedPayload, "the message is larger than the topic's message_max_bytes: make it smaller, or raise that")
	case q.copiesErased(c.view, t.ID):
		c.end(wire.CodeMalformedPayload, "the job is being erased, so it cannot be rerun")
	default:
		c.checkOptions(q.Login, t.ID, published, len(q.Value))
	}
	headers, err := c.view.Declarations().WithHooks(t.ID, published, len(q.Value))
	if err != nil {
		c.end(wire.CodeMalformedPayload, err.Error())
	}
	if c.ended {
		return
	}

	headers = label.AppendHeaders(nil, headers)
	o := op.Op{Kind: op.KindPublish, Topic: t.ID, Timestamp: uint64(c.node.Wall()), Key: q.Key, Value: q.Value, Headers: headers, Priority: q.Priority}
	if len(q.Key) > 0 {
		o.Flags |= op.FlagKey
		o.Partition = op.PartitionID(wire.Partition(q.Key, t.Partitions))
	} else {
		o.Partition = op.PartitionID(c.id % uint64(t.Partitions))
	}
	if c.node.NeedsQuorum() {
		o.Flags |= op.FlagQuorum
	}
	c.node.Sessions().LabelOwnPublish(&o)
	c.proposeWithinQuota(q.Login, &o)
	c.onSuccess = func(o *op.Op, res *machine.Result) { a.Partition, a.Sequence = o.Partition, res.Sequence }
}

// takeStamp returns a copy of the headers h without their stamp. It ends the
// change with an error if the stamp is not admitted.
func (c *Change) takeStamp(topic op.TopicID, key []byte, h wire.Headers) wire.Headers {
	h, code, why := c.node.Sessions().AdmitStamp(topic, key, h)
	if code == wire.CodeMutationNotPackable {
		// Only a frame needs this code, which keeps its connection open.
		code = wire.CodeMalformedPayload
	}
	if code != wire.CodeOK {
		c.end(code, why)
	}
	return slices.Clone(h)
}

// checkOptions ends the change with an error if the hooks or the cost in the
// headers h are not admitted.
func (c *Change) checkOptions(login *access.Login, topic op.TopicID, h wire.Headers, valueSize int) {
	if code, why := c.node.Sessions().AdmitHooks(login, topic, h, valueSize); code != wire.CodeOK {
		c.end(code, why)
	}
}

// proposeWithinQuota proposes the only op of a change. If that stores a
// message, it counts against the caller's quotas as a PUB does.
func (c *Change) proposeWithinQuota(login *access.Login, o *op.Op) {
	if o.Kind == op.KindPublish {
		if code, why := c.node.Sessions().ChargePublish(c.node.Now(), login, o.ContentSize()); code != wire.CodeOK {
			c.end(code, why)
			return
		}
	}
	c.proposeOrEnd(o)
}

// copiesErased reports whether an erasure is removing the job that q reruns.
func (q Publish) copiesErased(v machine.View, topic op.TopicID) bool {
	original := format.Record{Key: q.Key, Headers: q.Headers}
	tags := original.OwnerTags(v.TopicDigest(topic), q.CopyOf.Partition)
	return q.CopyOf.Sequence != 0 && v.Erasures().Doomed(topic, q.CopyOf.Partition, q.CopyOf.Sequence, tags[:]...) != 0
}
