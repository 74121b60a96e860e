package session

import (
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// declare executes DECLARE, and DELETE and LOOKUP, which are flags of it.
func (ts *topics) declare(r request, payload []byte) {
	var m wire.Declare
	if err := m.Decode(payload); err != nil {
		r.refuseMalformed(err)
		return
	}
	if !r.permitName(&m) {
		return
	}
	if m.Flags&wire.FlagDeclareLookup != 0 {
		ts.lookUp(r, &m)
		return
	}
	remove := m.Flags&wire.FlagDeclareDelete != 0
	if wire.IsDLQName(m.Topic) {
		ts.declareDeadLetterTopic(r, &m, remove)
		return
	}
	if err := wire.CheckTopicName(m.Topic); err != nil {
		r.refuseMalformed(err)
		return
	}
	if code := m.CheckPartitionCount(); code != wire.CodeOK {
		r.refuse(code, "partition_count is above 1024: ask for fewer")
		return
	}
	if remove {
		ts.proposal = op.Op{Kind: op.KindTopicDelete, Name: m.Topic}
		r.proposeBarrier()
		return
	}
	if !r.c.may(access.Create, m.Topic) {
		ts.declareExisting(r, &m)
		return
	}
	ts.proposal = op.Op{Kind: op.KindTopicCreate, Name: m.Topic, Partitions: m.PartitionCount}
	if m.Flags&wire.FlagDeclareQueue != 0 {
		if !r.takesQueues("a queue") {
			return
		}
		c := op.Configuration{Topic: string(m.Topic), Create: true, Partitions: m.PartitionCount, Queue: true, ByKey: m.Flags&wire.FlagDeclareByKey != 0}
		ts.proposal = c.Op()
	}
	r.proposeWithinQuota()
}

// declareDeadLetterTopic answers a DECLARE of a dead-letter topic. Such a topic
// is created and deleted with its source.
func (ts *topics) declareDeadLetterTopic(r request, m *wire.Declare, remove bool) {
	if remove {
		r.refuse(wire.CodeInvalidTopic, "a dead-letter topic is deleted with its source topic: delete that one")
		return
	}
	t, ok := ts.view.TopicByName(m.Topic)
	switch {
	case !ok:
		ts.refuseUnknown(r, "a dead-letter topic is created with its source topic: declare that one first (mortarmq topics create NAME)")
		return
	case m.PartitionCount != 0 && m.PartitionCount != t.Partitions:
		r.refuse(wire.CodeTopicExistsMismatch, "a dead-letter topic has the partition_count of its source topic: send that one, or 0")
		return
	}
	answerExisting(r, &t)
}

// lookUp answers a LOOKUP from the applied state. No op is needed to order it
// behind earlier requests of its connection: a DECLARE or DELETE holds back the
// frames behind it until its outcome is applied.
func (ts *topics) lookUp(r request, m *wire.Declare) {
	if !wire.IsDLQName(m.Topic) {
		if err := wire.CheckTopicName(m.Topic); err != nil {
			r.refuseMalformed(err)
			return
		}
	}
	t, ok := ts.view.TopicByName(m.Topic)
	if !ok {
		ts.refuseUnknown(r, textNoSuchName)
		return
	}
	answerExisting(r, &t)
}

const (
	textNoSuchName = "no topic has this name: declare it first (mortarmq topics create NAME)"
	textNoSuchID   = "no topic has this id: declare it first (mortarmq topics create NAME)"
)

// refuseUnknown answers that there is no such topic. A client may give up on
// that answer, and the leader of a cluster may be deposed without knowing it.
// So in a cluster the answer waits until a leaderCheck is committed.
func (e *env) refuseUnknown(r request, text string) {
	e.refuseUnknownAs(r, wire.CodeUnknownTopic, text)
}

// refuseUnknownAs is refuseUnknown with another code.
func (e *env) refuseUnknownAs(r request, code wire.Code, text string) {
	if !e.cfg.Quorum {
		r.refuse(code, text)
		return
	}

	// The answer keeps the refusal until the op is applied.
	a := r.answer()
	a.Code = code
	a.Text = text
	e.proposal = leaderCheck()
	if code := e.propose(r.ref()); code != wire.CodeOK {
		r.refuse(code, "")
	}
}

// leaderCheck returns an op that changes nothing. Its commit proves that this
// node still leads. It is a Purge of topic 0, which never exists.
func leaderCheck() op.Op { return op.Op{Kind: op.KindPurge} }

// isLeaderCheck reports whether an op of a client's request is a committed
// leaderCheck. No request proposes any other Purge.
func isLeaderCheck(o *op.Op, res *machine.Result) bool {
	return o.Kind == op.KindPurge && res.Code == wire.CodeUnknownTopic
}

// refuseUnknownID is refuseUnknown for an id. The id of a deleted topic needs
// no commit. Even if another leader has reused it, this connection may not use
// it.
func (e *env) refuseUnknownID(r request, id op.TopicID) {
	if id == 0 || e.view.Deleted(id.Source()) {
		r.refuse(wire.CodeUnknownTopic, textNoSuchID)
		return
	}
	e.refuseUnknown(r, textNoSuchID)
}

// answerExisting answers with a topic that existed before.
func answerExisting(r request, t *machine.TopicView) {
	r.c.learn(t.ID)
	r.answer().setDeclared(t.ID, t.Partitions, wire.DeclareIdempotent)
	r.decided()
}
