package machine

import "github.com/mortarmq/mortarmq/node/op"

// TopicView is a source topic or its built-in dead-letter topic (IsTwin).
type TopicView struct {
	ID           op.TopicID
	Name         string // for a dead-letter topic, its source's plus ".dlq"
	Partitions   uint16
	CreatedEpoch op.Epoch
	IsTwin       bool

	Serial     uint64 // with ID, it tells the topic from all that there ever were
	Generation op.Generation
	// Of a source:
	DeadLetterTopic string // "": the built-in one
	Attributes      op.Attributes
}

// Verdict is the result of looking a producer sequence up.
type Verdict uint8

// The verdicts. Only Duplicate and Expired are final: ops in flight may change
// the others.
const (
	VerdictNew       Verdict = iota // it would be accepted
	VerdictDuplicate                // it is in the log
	VerdictGap                      // more than one ahead: SEQ_GAP
	VerdictExpired                  // below the window: SEQ_EXPIRED
	VerdictUnknown                  // the producer is unknown and does not start at 1: SEQ_EXPIRED
)

// DedupView is the result of Dedup. Sequence and Epoch are those of the record
// that a duplicate repeats.
type DedupView struct {
	Verdict  Verdict
	Sequence op.Sequence
	Epoch    op.Epoch
}

// GroupState is what a group is doing.
type GroupState uint8

// The states of a group.
const (
	GroupEmpty       GroupState = iota // no members
	GroupHeld                          // waits for its members after EpochStart
	GroupRebalancing                   // a partition is being revoked
	GroupStable
)

// GroupView is a consumer group. Members is borrowed, in rising order.
type GroupView struct {
	ID              op.GroupID
	Name            string
	Topic           op.TopicID
	Partitions      uint16
	MembershipEpoch uint32
	AssignmentEpoch uint32
	HoldUntil       op.LogMillis // log time at which Assign is due, 0: not held
	IdleSince       op.LogMillis // when its last member left; 0: it has one
	State           GroupState
	StartPolicy     uint8
	Shared          bool
	ByKey           bool // a shared group with order=key
	Leases          int  // deliveries of a shared group that are in flight
	Members         []op.MemberID
	Away            int // partitions whose owner is away
}

// OwnerView is the owner of a partition within a group. Member is 0 if there is
// none. While Revoking, Member is asked to give the partition up. When Revoked
// is applied, Target gets it under Epoch + 1; Target may be Member itself.
type OwnerView struct {
	Member   op.MemberID
	Target   op.MemberID
	Epoch    op.OwnershipEpoch
	Revoking bool
	Away     bool // Member is of an earlier leader epoch, and may resume
}

// CursorView is a group's progress in a partition. All sequences up to Floor
// are settled. Those from NextFirst on were never delivered. Between them,
// exactly those with a Delivery and the deferred ones are not settled.
//
//	LastSeq - Start = Delivered + Dropped + Unsettled, DLQ <= Dropped
type CursorView struct {
	Floor       op.Sequence
	NextFirst   op.Sequence // lowest sequence that was neither delivered nor deferred
	LastSeq     op.Sequence // the partition's, committed
	Start       int64       // may be negative after a reset
	Unsettled   uint64      // of LastSeq - Start
	Handed      uint32      // unacked: of Unsettled, those delivered at least once: at most wire.MaxUnsettled
	Deferred    uint32      // of Unsettled, those below NextFirst that were never delivered
	Dead        uint32      // of Handed, those that wait for DeadLetter
	Delivered   uint64
	Dropped     uint64
	DLQ         uint64
	Quarantined uint64
	Retries     uint64 // deliveries beyond a message's first
	Cancelled   uint64 // of Dropped, the jobs that a Cancel has ended
}

// DeliveryState is what a delivered, unsettled message is doing.
type DeliveryState uint8

// The states of a delivery.
const (
	DeliveryOut     DeliveryState = iota // in flight: with its owner, under a lease
	DeliveryWaiting                      // may be delivered again from Due on
	DeliveryDead                         // attempts used up: waits for DeadLetter
)

// DeliveryView is the ledger's entry of one message that was delivered and is
// not settled. Due is 0 if the message is due at once. In a shared group it is
// the deadline while the message is in flight.
type DeliveryView struct {
	Sequence  op.Sequence
	Delivery  op.DeliveryID
	Ownership op.OwnershipEpoch
	Attempts  uint16 // deliveries
	Charges   uint16 // failed attempts
	State     DeliveryState
	Due       op.LogMillis

	// In a shared group:
	Receive op.ReceiveID
	Suspect bool   // its last failure was an expired deadline
	First   uint64 // Unix ms of its first delivery; 0 if that was before format 5
}

// DeadLetterState is what became of a record of a dead-letter topic.
type DeadLetterState uint8

// The states of a dead letter.
const (
	DeadLetterNone     DeadLetterState = iota // no such record
	DeadLetterLive                            // may be redriven or purged
	DeadLetterRedriven                        // is back in its source
	DeadLetterPurged                          // was live and is given up
)

// PartitionView is a partition's log as applied.
type PartitionView struct {
	LastSeq       op.Sequence
	LastTimestamp uint64
	Bytes         uint64      // keys and values of all records ever appended
	Plain         uint64      // publishes without a producer id
	PurgedTo      op.Sequence // nothing up to it is live
	Purged        uint64      // dead letters that were live when they were purged
	Redriven      uint64      // dead letters that are back in their source
}

// ProducerView names a producer in a partition.
type ProducerView struct {
	Topic     op.TopicID
	Partition op.PartitionID
	ID        uint64
}
