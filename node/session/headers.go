package session

import (
	"strconv"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const textHeadersTooNew = "headers need format version 3: upgrade and start all nodes of the cluster"

// takesHeaders reports whether the log may have headers and texts.
func (e *env) takesHeaders() bool { return e.view.Settings().Version >= format.VersionOperable }

// headersFor returns the headers that the MSG of a record has on a connection.
// They are valid until the next call.
func (ps *pulls) headersFor(c *clientConn, rec *format.Record) wire.Headers {
	switch {
	case !c.asksFor(wire.FlagConnectHeaders):
		return nil
	case rec.Kind == format.RecordDeadLetter:
		ps.headers = appendOwnHeaders(ps.appendOrigin(ps.headers[:0], rec), rec.Headers)
		return ps.headers
	}
	return rec.Headers
}

// appendOwnHeaders appends the headers that a dead letter was published with,
// except an earlier origin. Otherwise a message that is published again with
// all that it came with would gain seven headers in each round.
func appendOwnHeaders(h []byte, own wire.Headers) []byte {
	for name, value := range own.All {
		switch string(name) {
		case wire.HeaderTopic, wire.HeaderPartition, wire.HeaderSequence, wire.HeaderGroup, wire.HeaderAttempts, wire.HeaderReason, wire.HeaderText:
		default:
			h = wire.AppendHeader(h, string(name), value)
		}
	}
	return h
}

// appendOrigin appends what the envelope of a dead letter says, as headers.
func (ps *pulls) appendOrigin(h []byte, rec *format.Record) []byte {
	e, err := format.DecodeEnvelope(rec.Envelope)
	if err != nil {
		return h
	}
	var digits [20]byte
	h = wire.AppendHeader(h, wire.HeaderPartition, strconv.AppendUint(digits[:0], uint64(e.Partition), 10))
	h = wire.AppendHeader(h, wire.HeaderSequence, strconv.AppendUint(digits[:0], uint64(e.Sequence), 10))
	h = wire.AppendHeader(h, wire.HeaderGroup, e.GroupName)
	h = wire.AppendHeader(h, wire.HeaderAttempts, strconv.AppendUint(digits[:0], uint64(e.Attempts), 10))
	reason := "attempts"
	if e.Reason == op.CauseReject {
		reason = "rejected"
	}
	h = wire.AppendHeader(h, wire.HeaderReason, reason)
	h = wire.AppendHeader(h, wire.HeaderText, e.Text)
	t, _ := ps.view.Topic(e.Topic)
	if all := wire.AppendHeader(h, wire.HeaderTopic, t.Name); len(all)+len(rec.Headers)+len(rec.Value) <= wire.MaxCreditSize {
		return all
	}
	return h
}

// creditSize returns the bytes of credit that a record takes on a connection.
func (ps *pulls) creditSize(c *clientConn, rec *format.Record) int {
	if len(rec.Headers)+len(rec.Envelope) == 0 || fault.On("headers_take_no_credit") {
		return len(rec.Value)
	}
	return len(rec.Value) + len(ps.headersFor(c, rec))
}

// CreditSize returns the bytes of credit that a record takes of the owner of a
// partition.
func (s *Sessions) CreditSize(id op.GroupID, part op.PartitionID, rec *format.Record) uint64 {
	gp := s.groups.partition(id, part)
	if gp == nil || !gp.delivering() {
		return uint64(len(rec.Value))
	}
	return uint64(s.pulls.creditSize(gp.owner.conn, rec))
}
