package inspect

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Source gives an Inspector the node's state that is neither replicated nor
// part of the sessions. All values are as of the current turn.
type Source interface {
	// Now returns the clock reading of the turn.
	Now() clock.Reading
	// LogTime returns log time at Now.
	LogTime() op.LogMillis
	// Serving reports whether the node is serving as the leader. Otherwise its
	// replicated state may be incomplete.
	Serving() bool
	// NotServing returns the error for queries that need Serving. On a
	// follower, the message names the leader.
	NotServing() (wire.Code, string)
	// JournalStalled reports whether the journal waits for space or a file
	// descriptor.
	JournalStalled() bool
	// LowSpace reports whether free space is below storage_reserve.
	LowSpace() bool
	// Broker returns the answer to DescribeBroker.
	Broker() BrokerInfo
	// Measure sets the fields of s that the node measures itself: Journal, the
	// latencies and the histograms.
	Measure(s *Stats)

	// Record looks up a record. LookupPending means that it is being read from
	// disk, or that too many other reads are in flight. The caller can try
	// again in the turn that a completed read causes. A returned record is
	// borrowed until the turn ends.
	Record(op.TopicID, op.PartitionID, op.Sequence) (format.Record, session.Lookup)
	// Encoded returns the first records of a range as they are stored, if they
	// are in memory.
	Encoded(t op.TopicID, p op.PartitionID, from, end op.Sequence) (records []byte, n int)
	// Holder returns the message and the group that keep retention from freeing
	// a partition's space.
	Holder(op.TopicID, op.PartitionID) (op.Sequence, op.GroupID)
	// StoredBytes returns the size of a partition's segments.
	StoredBytes(op.TopicID, op.PartitionID) int64
	// Retention returns the broker's default retention settings.
	Retention() op.Overrides
	// ErasureWaitsFor says what keeps an erasure from being complete.
	ErasureWaitsFor(*machine.Erasure) []string
	// IsRepeatingErasures reports whether the state still lacks an erasure that
	// a restore has left to the broker.
	IsRepeatingErasures() bool
	// Damage returns the damaged partitions of a topic or .dlq topic.
	Damage(op.TopicID) []api.Damage
	// Unreadable returns the message of an INTERNAL answer about a record that
	// cannot be read. It first logs the damage if that was not done yet, so
	// that the diagnostic id in the message leads to a log line.
	Unreadable(op.TopicID, op.PartitionID, op.Sequence) string
}

// Inspector describes the state of one node, for questions and for the answers
// of commands.
type Inspector struct {
	view     machine.View
	sessions *session.Sessions
	source   Source
	ages     ages
}

// New returns an Inspector that reads from view, sessions and source.
func New(view machine.View, sessions *session.Sessions, source Source) *Inspector {
	return &Inspector{view: view, sessions: sessions, source: source, ages: ages{known: map[ageKey]oldestMessage{}}}
}

// explainShared returns what the sessions know of a shared group.
func (i *Inspector) explainShared(g *machine.GroupView) session.SharedExplain {
	if !g.Shared {
		return session.SharedExplain{}
	}
	return i.sessions.ExplainShared(g.ID)
}
