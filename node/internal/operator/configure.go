package operator

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// proposeConfigure proposes the one op that makes or changes a topic.
func (c *change) proposeConfigure(q *inspect.Query) {
	wanted := *q.Configuration
	t, exists := c.view.TopicByName([]byte(q.Topic))
	_, isQueue := c.view.DefaultGroup(q.Topic)
	switch {
	case c.view.Settings().Version < feature.Configure:
		c.end(wire.CodeMetadataReadOnly, format.NeedsVersion("configuring a topic in one step", feature.Configure))
		return
	case !exists && !wanted.Create:
		c.end(wire.CodeUnknownTopic, inspect.TextNoTopic)
		return
	case exists && wanted.Create && (isQueue || !wanted.Queue):
		c.node.Inspector().DescribeQueue(q.Topic, &c.configured)
		c.ended = true
		return
	case exists && wanted.Create:
		wanted = op.Configuration{Topic: q.Topic, Queue: true, ByKey: wanted.ByKey}
	}

	limit := c.node.Inspector().Default(op.SettingBackoffMax)
	own := c.view.TopicOverrides(t.ID)
	if !c.checkVersion(wanted.Settings) || !c.checkBackoff(own, wanted.Settings, limit) {
		return
	}
	if !wanted.Queue && !c.checkEffect(own, wanted.Settings, c.view.Readers(t.ID)) {
		return
	}
	if !t.Attributes.Changed(wanted.Attributes).Valid() {
		c.end(wire.CodeMalformedPayload,
			fmt.Sprintf("a topic has at most %d attributes, with %d bytes together: remove some", op.AttributesMax, op.AttributesBytesMax))
		return
	}
	o := wanted.Op()
	if code, why := c.node.Sessions().AdmitConfigure(&o); code != wire.CodeOK {
		c.end(code, why)
		return
	}
	if c.proposeOrEnd(&o) {
		c.node.Sessions().ReserveConfigure(&o)
	}
	c.ended = true
}

// onConfigured records the outcome of a Configure. It reports whether the
// change has succeeded.
func (c *change) onConfigured(o *op.Op, code wire.Code, created bool) bool {
	// If two requests race to create a topic, the loser succeeds as if the
	// topic had existed before.
	overtaken := code == wire.CodeTopicExistsMismatch || code == wire.CodeGroupExistsMismatch
	if code != wire.CodeOK && !overtaken {
		return false
	}
	c.node.Inspector().DescribeQueue(string(o.Name), &c.configured)
	c.configured.Created = created && !overtaken
	return true
}
