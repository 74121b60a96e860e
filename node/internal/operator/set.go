package operator

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// proposeSet proposes the one op that changes settings of a topic or group.
func (c *change) proposeSet(q *inspect.Query) {
	t, hasTopic := c.view.TopicByName([]byte(q.Topic))
	g, hasGroup := c.view.GroupByName([]byte(q.Group))
	o := op.NewSet(t.ID, 0, q.Changes)
	own, limit := c.view.TopicOverrides(t.ID), c.node.Inspector().Default(op.SettingBackoffMax)
	if hasGroup {
		o.Topic = g.Topic
		o.Group = g.ID
		own = c.view.GroupOverrides(g.ID)
		limit = c.view.TopicOverrides(g.Topic).Get(op.SettingBackoffMax, limit)
	}
	version := c.view.Settings().Version
	newer, hasNewer := q.Changes.NewerThan(version)

	switch {
	case q.Group != "" && !hasGroup:
		c.end(wire.CodeUnknownGroup, inspect.NoGroup(q.Group))
	case q.Group == "" && !hasTopic:
		c.end(wire.CodeUnknownTopic, inspect.TextNoTopic)
	case version < format.VersionOperable:
		c.end(wire.CodeMetadataReadOnly, "settings need format version 3: upgrade all nodes of the cluster first")
	case hasNewer:
		// An older binary would halt at this op, and at every replay.
		c.end(wire.CodeMetadataReadOnly, format.NeedsVersion(newer.String(), q.Changes.Since(newer)))
	case c.checkBackoff(own, q.Changes, limit):
		c.proposeOrEnd(&o)
		c.ended = true
	}
}

// checkBackoff ends the change if it sets a backoff above the longest one. That
// is inherited, unless own or changes have one.
func (c *change) checkBackoff(own, changes op.Overrides, inherited uint64) bool {
	base := changes.Get(op.SettingBackoffBase, op.Unset)
	limit := own.Changed(changes).Get(op.SettingBackoffMax, inherited)
	if base != op.Unset && base > limit {
		c.end(wire.CodeMalformedPayload, fmt.Sprintf("retry_backoff_base_ms %d is above retry_backoff_max_ms %d: raise that too", base, limit))
	}
	return !c.ended
}
