package session

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// This file has what clients see of single jobs (jobs.md): their ids, their
// errors, and that they are cancelled.

// JobTag returns the part that the job ids of a topic have in common, or 0 if
// the topic has no shared group.
func (s *Sessions) JobTag(topic op.TopicID) wire.JobTag { return s.conns.jobTag(topic) }

func (cs *connections) jobTag(topic op.TopicID) wire.JobTag {
	return cs.view.JobTag(topic, wire.ClusterTag(cs.cluster))
}

// jobTag is JobTag for a client that has asked for job ids, and otherwise 0.
func (c *clientConn) jobTag(topic op.TopicID) wire.JobTag {
	if !c.asksFor(wire.FlagConnectJobs) {
		return 0
	}
	return c.conns.jobTag(topic)
}

// errorText returns the text of a NACK as the log's format version allows it.
func (e *env) errorText(text []byte) []byte {
	if e.view.Settings().Version < op.VersionFifth {
		return wire.ShortenText(text, wire.MaxNackText)
	}
	return text
}

// deadLetterText returns the text for the dead letter of a message of a size.
// Beside the largest messages, a record and a MSG have room for a short one
// only.
func deadLetterText(text []byte, size int) []byte {
	if size > wire.MaxValueLen-2*wire.MaxJobError {
		return wire.ShortenText(text, wire.MaxNackText)
	}
	return text
}

// poll executes an ACK with POLL. A deposed leader may miss a cancel, but what
// it reports is committed.
func (rs *receipts) poll(r request, m *wire.Ack) {
	a := r.answer()
	a.Kind = answerPoll
	a.ID = m.SubscriptionID
	a.A = m.DeliveryID
	a.B = m.LastDeliveryID
	r.decided()
}

// appendPolled appends the OK of a poll, as of now.
func (c *clientConn) appendPolled(b []byte, a *answer) []byte {
	var cancelled wire.PollResult
	for id := range c.conns.view.CancelledDeliveries(op.GroupID(a.ID), op.DeliveryID(a.A)) {
		if uint64(id) > a.B || len(cancelled) == wire.MaxPollResult {
			break
		}
		cancelled = append(cancelled, uint64(id))
	}
	c.conns.work.Visit(len(cancelled) / deliveriesPerVisit)
	return cancelled.AppendOK(b)
}

// deliveriesPerVisit is how many delivery ids of a poll count as one visit.
const deliveriesPerVisit = 8

// refusesCancelled refuses to extend a cancelled job for a client that does not
// know JOB_CANCELLED. It then stops the job as one that it has lost.
func (rs *receipts) refusesCancelled(r request, x wire.Receipt) bool {
	if r.c.asksFor(wire.FlagConnectJobs) || !rs.view.IsCancelled(op.GroupID(x.GroupID), op.DeliveryID(x.DeliveryID)) {
		return false
	}
	r.refuse(wire.CodeUnknownDelivery, "the job is cancelled: stop working on it")
	return true
}
