package session

import (
	"strconv"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// headersFor returns the headers to send with rec in a MSG on connection c. The
// result is valid until the next call.
func (e *env) headersFor(c *clientConn, rec *format.Record) wire.Headers {
	if !c.asksFor(wire.FlagConnectHeaders) {
		return nil
	}
	h := e.withOrigin(rec)
	if c.asksFor(wire.FlagConnectOptions) || !h.HasOptions() {
		return h
	}

	// An older client would take a job option for a malformed header, so copy
	// only the ordinary headers. h may alias e.headers. That is safe, because
	// the copy never writes beyond the position that it has read.
	e.headers = e.headers[:0]
	for name, value := range h.All {
		e.headers = wire.AppendHeader(e.headers, string(name), value)
	}
	return e.headers
}

// withOrigin returns the headers of rec as they were published. For a dead
// letter, it puts headers that describe the origin in front of them.
func (e *env) withOrigin(rec *format.Record) wire.Headers {
	published := op.WithoutLabel(rec.Headers)
	if rec.Kind != format.RecordDeadLetter {
		return published
	}
	e.headers = e.headers[:0]
	if origin, err := format.DecodeEnvelope(rec.Envelope); err == nil {
		e.headers = e.appendOrigin(e.headers, &origin, len(published)+len(rec.Value))
	}
	// Earlier origin headers are dropped. Otherwise a dead letter that is
	// republished with all its headers would gain seven more each time.
	e.headers = published.AppendWithoutOrigin(e.headers)
	return e.headers
}

// appendOrigin appends the fields of a dead letter's envelope to h, as headers.
// size is the length of the message's own headers and value. The topic's name
// is omitted if it would make the message too large.
func (e *env) appendOrigin(h []byte, origin *format.Envelope, size int) []byte {
	var digits [20]byte
	group := origin.GroupName
	if wire.IsDefaultGroup(string(group)) {
		group = nil
	}
	h = wire.AppendHeader(h, wire.HeaderPartition, strconv.AppendUint(digits[:0], uint64(origin.Partition), 10))
	h = wire.AppendHeader(h, wire.HeaderSequence, strconv.AppendUint(digits[:0], uint64(origin.Sequence), 10))
	h = wire.AppendHeader(h, wire.HeaderGroup, group)
	h = wire.AppendHeader(h, wire.HeaderAttempts, strconv.AppendUint(digits[:0], uint64(origin.Attempts), 10))
	reason := "attempts"
	if origin.Reason == op.CauseReject {
		reason = "rejected"
	}
	h = wire.AppendHeader(h, wire.HeaderReason, reason)
	h = wire.AppendHeader(h, wire.HeaderText, origin.Text)
	t, _ := e.view.Topic(origin.Topic)
	if all := wire.AppendHeader(h, wire.HeaderTopic, t.Name); len(all)+size <= wire.MaxCreditSize {
		return all
	}
	return h
}

// setContent puts a record into its MSG, with the optional fields that the
// client has asked for.
func (e *env) setContent(m *wire.Msg, c *clientConn, rec *format.Record) {
	m.ProducerID = rec.ProducerID
	m.ProducerSeq = rec.ProducerSeq
	m.Key = rec.Key
	m.Value = rec.Value
	if rec.Kind == format.RecordDeadLetter {
		m.Flags |= wire.FlagMsgFromDLQ
	}
	if c.asksFor(wire.FlagConnectMsgTime) {
		m.Flags |= wire.FlagMsgTime
		m.Timestamp = rec.Timestamp
	}
	if rec.Priority != wire.PriorityNormal && c.asksFor(wire.FlagConnectPriority) {
		m.Flags |= wire.FlagMsgPriority
		m.Priority = rec.Priority
	}
	var topicTag wire.JobTag
	if m.Flags&wire.FlagMsgShared != 0 && c.asksFor(wire.FlagConnectJobs) {
		m.Flags |= wire.FlagMsgJob
		topicTag = c.jobTag(op.TopicID(m.TopicID))
		m.JobTag = e.view.JobID(topicTag, op.TopicID(m.TopicID), op.PartitionID(m.Partition), op.Sequence(m.Sequence)).Tag
	}
	if m.Flags&wire.FlagMsgShared != 0 && m.Failures != m.Attempt-1 && c.asksFor(wire.FlagConnectOptions) {
		m.Flags |= wire.FlagMsgFailures
	}
	if m.Flags&wire.FlagMsgShared != 0 && c.asksFor(wire.FlagConnectOptions) {
		job := op.Origin{Group: op.GroupID(m.SubscriptionID), Partition: op.PartitionID(m.Partition), Sequence: op.Sequence(m.Sequence)}
		if id := e.view.Workflows().WorkflowID(job, topicTag); id.Sequence != 0 {
			m.Flags |= wire.FlagMsgWorkflow
			m.Workflow, m.WorkflowTag = id.Sequence, id.Tag
		}
		if e.view.History().Keeps(job.Group) {
			m.Flags |= wire.FlagMsgHistory
		}
	}
	m.Headers = e.headersFor(c, rec)
	if len(m.Headers) > 0 {
		m.Flags |= wire.FlagMsgHeaders
	}
}

// creditSize returns the bytes of credit that a record takes on a connection.
func (ps *pulls) creditSize(c *clientConn, rec *format.Record) int {
	if len(rec.Headers)+len(rec.Envelope) == 0 {
		return len(rec.Value)
	}
	return len(rec.Value) + len(ps.headersFor(c, rec))
}

// CreditSize returns the bytes of credit that a record costs the owner of a
// partition.
func (s *Sessions) CreditSize(id op.GroupID, part op.PartitionID, rec *format.Record) uint64 {
	gp := s.groups.partition(id, part)
	if gp == nil || !gp.delivering() {
		return uint64(len(rec.Value))
	}
	return uint64(s.pulls.creditSize(gp.owner.conn, rec))
}
