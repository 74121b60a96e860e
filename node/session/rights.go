package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A user learns nothing about a topic on which it has no right. Its name is
// NOT_PERMITTED whether or not it exists, and its id is like that of a deleted
// topic. Only DECLARE, PUB, SUB and receipts are checked: every other request
// can name only a subscription of its own connection (doc.go, invariant 2).

const (
	textNoRight   = "this user has no right on a topic of this name: ask the operator"
	textNoPublish = "this user may not publish to this topic: ask the operator"
	textNoConsume = "this user may not consume this topic: ask the operator"
	textNoCreate  = "this user may not create a topic of this name: ask the operator"
	textNoDelete  = "this user may not delete a topic of this name: ask the operator"
	textNoGroup   = "this user may not use this group name: use another one"
)

// may reports whether the connection has one of the rights on a name.
func (c *clientConn) may(rights access.Rights, topic []byte) bool {
	return c.user == nil || c.user.May(rights, string(topic))
}

// mayByID is may for an id. No user has a right on an unused id.
func (c *clientConn) mayByID(rights access.Rights, id op.TopicID) bool {
	if c.user == nil {
		return true
	}
	t, ok := c.conns.view.Topic(id)
	return ok && c.user.May(rights, t.Name)
}

// permit refuses the request unless it has a right on a topic.
func (r request) permit(right access.Rights, id op.TopicID, refusal string) bool {
	switch {
	case r.c.mayByID(right, id):
		return true
	case r.c.mayByID(access.Any, id):
		r.refuse(wire.CodeNotPermitted, refusal)
	default:
		r.refuse(wire.CodeUnknownTopic, textNoSuchID)
	}
	return false
}

// permitName refuses a DECLARE unless the user has some right on the name, and
// a DELETE unless it has the right to delete.
func (r request) permitName(m *wire.Declare) bool {
	right, refusal := access.Any, textNoRight
	if m.Flags&wire.FlagDeclareDelete != 0 {
		right = access.Delete
		refusal = textNoDelete
	}
	ok := r.c.may(right, m.Topic)
	if !ok {
		r.refuse(wire.CodeNotPermitted, refusal)
	}
	return ok
}

// declareExisting answers the DECLARE of a user who may not create the topic.
// It proposes no TopicCreate: a DELETE could get into the log before it.
func (ts *topics) declareExisting(r request, m *wire.Declare) {
	switch t, ok := ts.view.TopicByName(m.Topic); {
	case !ok:
		ts.refuseUnknownAs(r, wire.CodeNotPermitted, textNoCreate)
	case m.PartitionCount != 0 && m.PartitionCount != t.Partitions:
		r.refuse(wire.CodeTopicExistsMismatch, "")
	default:
		answerExisting(r, &t)
	}
}

// refuseJoin refuses a SUB that cannot join a group. GROUP_EXISTS_MISMATCH
// names the topic that the group reads, so a user without a right on that topic
// gets NOT_PERMITTED instead.
func (r request) refuseJoin(group []byte, code wire.Code, text string) {
	if code == wire.CodeGroupExistsMismatch {
		if g, _ := r.c.conns.view.GroupByName(group); !r.c.mayByID(access.Any, g.Topic) {
			r.refuse(wire.CodeNotPermitted, textNoGroup)
			return
		}
	}
	r.refuse(code, text)
}
