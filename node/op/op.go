package op

import "github.com/mortarmq/mortarmq/wire"

// Flags of an op.
const (
	FlagMustExist uint8 = 1 << iota // Join: UNKNOWN_GROUP instead of creating the group
	FlagDelay                       // Nack: DelayMillis replaces the backoff; Publish: it has DelayMillis
	FlagKey                         // Publish, DeadLetter, Redrive: a key is present
	FlagQuorum                      // Publish: committed by a majority of several
	FlagUser                        // Publish: it has User; since version 4
	FlagID                          // Publish: it has ID, WindowMillis and IDUser; since version 4
	FlagTarget                      // DeadLetter, Move: it has Target; since version 4
	flagsEnd
)

// Causes of Leave and Revoked, and reasons of the ops about dead letters.
const (
	CauseLeave       uint8 = iota // the member said so
	CauseVanished                 // its connection or session was lost: the lowest sequence of each partition fails an attempt; no longer written
	CauseStop                     // the broker closes: no attempt fails
	CauseConfirmed                // Revoked: by CONTROL_ACK
	CauseTimeout                  // Revoked: the owner did not answer in time
	CauseAttempts                 // DeadLetter: attempts used up
	CauseReject                   // DeadLetter: NACK reject
	CauseSuspects                 // Leave: its connection or session was lost; the suspects that the op names fail an attempt
	CauseSelected                 // Redrive, Purge: this dead letter was selected, and those before it may stay live
	CauseElsewhere                // Redrive: selected, and Envelope holds its Destination
	CauseSeal                     // Trim: the active segment ends
	CauseFailedGroup              // Redrive: selected, and only for the group that its Envelope names; since version 4
	CauseResumable                // Join: EpochStart leaves the member its partitions; since version 4
	CauseGap                      // Trim: the records from Sequence to Cut become a gap; since version 4
	CauseHoles                    // Trim: some records of the segment from Sequence to Cut go (NewHoles); since version 5
)

// Reasons of Nack, as on the wire.
const (
	NackRetry uint8 = 0
	// NackReject makes a job of a shared group wait for its dead letter.
	NackReject  uint8 = 1
	NackRelease uint8 = 2
	// NackUnseen is a release that no handler has seen, in a shared group. It
	// does not count as a delivery.
	NackUnseen uint8 = 3
	// NackUnseenUnlessRepeated is that, unless the delivery's receive was
	// repeated. Then it has no effect.
	NackUnseenUnlessRepeated uint8 = 4
	// NackDecline is NackUnseen with a delay that grows. After many in a row it
	// is NackRetry. Since version 6.
	NackDecline uint8 = 5
)

// AckResultDropped is the reason of an Ack whose result the leader had no room
// for. Since version 10.
const AckResultDropped uint8 = 1

// Op is one op of any kind. One struct serves all kinds so that ops can be
// reused without allocation. The comment of each kind names the fields that it
// uses; the others are zero. Byte slices are borrowed: by Builder.Add until it
// returns, from Decode until the entry's bytes are reused.
type Op struct {
	Kind            Kind
	Flags           uint8
	Cause           uint8
	Reason          uint8
	StartPolicy     uint8
	Older           bool // for Append: what format.IsOlder says of the log
	Topic           TopicID
	Partition       PartitionID
	Partitions      uint16
	Group           GroupID
	Count           uint32
	DelayMillis     uint32  // Charge: no time, but what Cost returns
	User            uint32  // Publish: whose share a new dedup window takes
	Target          TopicID // DeadLetter, Move: where the record goes
	TargetPartition PartitionID
	WindowMillis    uint32 // Publish: for how long ID is kept; 0 makes it a retry id
	IDUser          uint32 // Publish: whose share ID takes
	Member          MemberID
	Sequence        Sequence
	Cut             Sequence // Trim: the last record of a segment, or 0; Skip: the last message
	Mutation        uint64   // metadata kinds: the mutation id that the op follows, 0: any
	Delivery        DeliveryID
	Ownership       OwnershipEpoch
	ProducerID      uint64
	ProducerSeq     uint64
	Timestamp       uint64 // Unix ms; raised by Apply to its predecessor's
	Name            []byte // of a topic, a group or the job of a Publish; other kinds keep a list here, behind a view (views.go)
	Key             []byte
	Value           []byte
	Envelope        []byte    // DeadLetter
	Headers         []byte    // Publish, DeadLetter, Redrive: as wire.Headers
	Text            []byte    // Nack
	ID              MessageID // Publish
	Settings        Settings

	// The fields of the extension (extension.go).

	Priority  wire.Priority // Publish, DeadLetter, Redrive, Move: of the record
	Unindexed bool          // Publish: memory is short, so no shared group indexes the record now
	HasResult bool          // Ack: Value is the job's result, and Timestamp its time
	Replace   bool          // Publish: it cancels the unstarted job that has its Name
	Origin    Origin        // Redrive, Move

	LongDelayMillis uint64 // Publish: a delay that DelayMillis has no room for
	At              uint64 // Unix ms; Publish: the end of the delay; Retime: the leader's wall clock
	Schedule        []byte // Publish, Schedule: a ScheduleChange
	Workflow        []byte // Publish, Workflow: a WorkflowChange; since version 6
	History         []byte // History, Deal, and an op that ends a run: the leader's notes (history.md); since version 7
}
