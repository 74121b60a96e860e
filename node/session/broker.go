package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Ref names the request that waits for the outcome of an op. Only this package
// knows what its fields mean. The zero Ref names none, and neither does a Ref
// whose Kind is 128 or more: those kinds are the node's own.
type Ref struct {
	Kind uint8
	Slot uint32 // of the connection
	Gen  uint32 // of the slot: a later connection there is another one
	Arg  uint64 // the request's number on the connection
}

// Kinds of Ref.
const (
	refNone     uint8 = iota
	refRequest        // a request of a connection
	refWorkflow       // Arg is a key of workflows.byRef
	refSweep          // a sweep of workflows
	refHook
)

// Lookup is the outcome of Broker.Record.
type Lookup uint8

// The outcomes of Broker.Record.
const (
	// LookupMissing means that there is no such record: its topic was deleted.
	LookupMissing Lookup = iota
	// LookupHit means that the record is returned. It is borrowed until the
	// turn ends.
	LookupHit
	// LookupPending means that the record is being read; OnRecords follows.
	LookupPending
	// LookupDamaged means that the record exists and cannot be read.
	LookupDamaged
)

// Broker is what sessions need of the node. All calls happen within a turn, and
// none of them calls back.
type Broker interface {
	// Propose encodes o at once, so o may borrow, and queues it. OnApplied
	// follows with the outcome and ref. Any code but CodeOK is a refusal, after
	// which nothing is queued: BACKPRESSURE, STORAGE_HIGH_WATERMARK,
	// METADATA_READ_ONLY, or that of a degraded quorum.
	Propose(o *op.Op, ref Ref) wire.Code
	// Refusing returns why changes, ACKs among them, are refused at present, or
	// CodeOK. While they are refused, leases and member timers pause.
	Refusing() wire.Code
	// Pending returns how many proposed ops have no outcome yet.
	Pending() int
	// Record looks up a committed record.
	Record(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, Lookup)
	// Damaged reports whether a partition is damaged and accepts no new
	// records.
	Damaged(topic op.TopicID, part op.PartitionID) bool
	// Unreadable returns the text of an INTERNAL whose cause is a damaged
	// partition. It has the diagnostic id under which the log names the damaged
	// spot. seq is the record that cannot be read; 0 means that no record can
	// be written.
	Unreadable(topic op.TopicID, part op.PartitionID, seq op.Sequence) string
	// LogTime returns the log time that an op would have if it were proposed
	// now.
	LogTime() op.LogMillis
}

// readIndex is the part of a Broker that tells whether this leader has been
// deposed without knowing it (cluster.md, "Current reads").
type readIndex interface {
	// Mark returns the present moment.
	Mark() quorum.Mark
	// LedAt reports whether this node is known to have had no successor at a
	// moment. If not, it asks its followers in a round.
	LedAt(m quorum.Mark) bool
	// Rounds returns the last round that is waited for, and the last one that a
	// majority has answered.
	Rounds() (needed, confirmed uint64)
}

// soleLeader is the readIndex for a Broker that has none.
type soleLeader struct{}

func (soleLeader) Mark() quorum.Mark                  { return quorum.Mark{} }
func (soleLeader) LedAt(quorum.Mark) bool             { return true }
func (soleLeader) Rounds() (needed, confirmed uint64) { return 0, 0 }

func readIndexOf(b Broker) readIndex {
	if x, ok := b.(readIndex); ok {
		return x
	}
	return soleLeader{}
}
