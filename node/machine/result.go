package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Result is the outcome of applying one op. Apply overwrites all of it. Nothing
// in it is borrowed. Which fields are set depends on the kind:
//
//	Publish       Partition Sequence LeaderEpoch CommitSeq Deduplicated Append
//	              Due; if Deduplicated, the place is the earlier record's
//	TopicCreate   TopicID Partitions Created (0 created, 1 it existed)
//	TopicDelete   Created (2 deleted, 3 not found); TopicID of what was deleted:
//	              it, its .dlq topic and the groups of both are gone
//	Join, Leave   Group Member MembershipEpoch AssignmentEpoch GroupChanged
//	Revoked       Group Member MembershipEpoch AssignmentEpoch GroupChanged
//	Assign        Group MembershipEpoch AssignmentEpoch GroupChanged
//	EpochStart    AllGroupsChanged
//	Deliver       Count: how many of the run took effect
//	Defer         Count, likewise
//	Skip          Count: how many were skipped, without the kept ones
//	Ack           Append Sequence, if it has a result
//	Set           -
//	Nack, Expire  Due, or Dead; Leave sets Dead if a message is dead by it
//	DeadLetter    Append (absent where it settles as quarantined), Sequence
//	Redrive       Append Sequence, or Deduplicated where it was redriven before
//	              or its job is cancelled
//	Purge         Count: how many became purged
//	ShrinkWindow  Count: how many sequences it dropped
//	Trim          Sequence: the last record that is gone; Cut or Gap
//	Drop          Sequence: how far it came; Count: how many expired
//	Configure     as TopicCreate; Group, if it asks for a queue
//	Share         Group
//	Deal          Count: how many steps took effect; Dead if a message is dead by it
//	Extend        Due: the deadline
//	Move          Append Sequence, or Deduplicated where its job is cancelled
//	Cancel, Retry Count: how many jobs it has changed
//	Schedule      Created, with a set
//	GroupReset    Sequence: what is delivered next
//	Workflow      Workflow StepRecord Deduplicated Cancelled, also for a Publish
//	              that spawns; Count: the rows of a sweep
type Result struct {
	Code    wire.Code // CodeOK, or the refusal: then the state is as before
	Message string    // static text that goes with a refusal

	Partition    op.PartitionID
	Sequence     op.Sequence
	LeaderEpoch  op.Epoch
	CommitSeq    op.Sequence
	Deduplicated bool
	LacksWindow  bool // the refusal is for want of memory for a dedup window

	TopicID    op.TopicID
	Partitions uint16
	Created    uint8

	Group           op.GroupID
	Member          op.MemberID
	MembershipEpoch uint32
	AssignmentEpoch uint32

	// Due is when the message may be delivered (again), in log time.
	Due op.LogMillis
	// Dead is set when the message's attempts are used up. The leader then
	// reads the source record and proposes a DeadLetter; until that the message
	// stays unsettled.
	Dead  bool
	Count uint64
	// Cancelled says that the job of a delivery is cancelled. A Nack, an Expire
	// or a DeadLetter has then ended it, and an Extend has left it running.
	Cancelled bool
	// LostName says that a Redrive or a Move has put a job back into its queue
	// without the name that it had.
	LostName bool
	// Spared says that a Nack or an Expire has counted no failed attempt,
	// because the job was behind another one of its key.
	Spared bool

	Workflow WorkflowResult
	// StepRecord is a record for op.StepsPartition, beside any Append. It holds
	// the op's WorkflowChange, or the result or error of the child that an Ack
	// or a DeadLetter has ended. That of a write is for op.StreamsPartition.
	StepRecord Append

	Append Append
	Cut    op.Sequence // the store gives up the segments up to here
	Gap    op.Gap      // and these, unless it is the zero value

	// GroupChanged names the group whose targets or owners changed, 0 for none.
	// The session compares what its members know with the View.
	GroupChanged     op.GroupID
	AllGroupsChanged bool
}

// Append is a record that the node must append to the store. Key, value and
// envelope are the op's.
type Append struct {
	Present     bool
	First       bool  // it begins a segment
	Kind        uint8 // RecordLocal, RecordQuorum, RecordDeadLetter
	Topic       op.TopicID
	Partition   op.PartitionID
	Sequence    op.Sequence
	Timestamp   uint64 // Unix ms, never below its predecessor's
	LeaderEpoch op.Epoch
	ProducerID  uint64
	ProducerSeq uint64
	Generation  op.Generation // of the topic, with the first record of a partition
	Previous    op.Sequence   // of a result: the record before it in its chain, or 0
}

// Kinds of record, as in a segment (storage.md).
const (
	RecordLocal      uint8 = 0
	RecordQuorum     uint8 = 1
	RecordDeadLetter uint8 = 2
)

// Values of Result.Created, as in DECLARE's result.
const (
	CreatedNew      uint8 = 0
	CreatedExisting uint8 = 1
	CreatedDeleted  uint8 = 2
	CreatedNotFound uint8 = 3
)

// refuse makes r a refusal.
func (r *Result) refuse(c wire.Code, message string) {
	*r = Result{Code: c, Message: message}
}
