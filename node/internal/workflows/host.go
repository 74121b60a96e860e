package workflows

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/internal/jobid"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Host is what workflows need of the queues around them. The machine implements
// it. A job that is passed to it is in a group that exists, unless the method
// says otherwise.
type Host interface {
	Version() uint8                               // of the log's format
	Now() Time                                    // of the op that is being applied
	Applied() (op.Number, op.Epoch, op.LogMillis) // of that op's entry
	LogTimeOf(t Time) op.LogMillis
	HistoryTerms() history.Terms

	// These return zero for a topic or a group that does not exist.

	TopicInfo(id op.TopicID) Topic
	QueueOf(id op.TopicID) op.GroupID // its default group
	GroupInfo(id op.GroupID) Group
	KeepInHistory(id op.GroupID) op.LogMillis // how long its history keeps an ended workflow
	Entry(job op.Origin) Entry
	LastSeq(id op.TopicID, p op.PartitionID) op.Sequence

	FirstSeq(id op.TopicID, p op.PartitionID) op.Sequence
	NextKept(id op.TopicID, p op.PartitionID, from op.Sequence) op.Sequence
	SaltsOf(id op.TopicID) *jobid.Salts
	KeepFinished(id op.GroupID) op.LogMillis
	Settled(id op.GroupID, p op.PartitionID, seq op.Sequence) bool
	JobInfo(job op.Origin) Job
	NameOf(job op.Origin) []byte         // borrowed until the next call
	Successor(job op.Origin) op.Sequence // the job that a redrive has made of it, or 0
	IsStored(l Letter) bool
	// IsPostponed reports whether a job has woken, and found no worker.
	IsPostponed(job op.Origin) bool
	// IsOverBudget reports whether a metered step of a running job must wait.
	IsOverBudget(job op.Origin) bool
	// RetryPolicy returns the backoff of a step that had so many failures
	// before, and its attempts. 0 attempts means no limit.
	RetryPolicy(job op.Origin, failures uint16, own joboption.Retries) (backoff op.LogMillis, attempts uint64)
	// KnowsID reports whether RememberID has stored an id that has not expired.
	KnowsID(id op.MessageID) bool

	// The others change the state.

	RememberID(id op.MessageID, windowMillis, user uint32, seq op.Sequence)
	// Publish stores the job of an op. If it refuses, the op has that answer.
	Publish(o *op.Op) (seq op.Sequence, isStored bool)
	// AppendValue gives the op a record in a hidden partition. An op has one at
	// most.
	AppendValue(id op.TopicID, p op.PartitionID, timestamp uint64, value []byte) op.Sequence
	// ResetFailures gives a job all its attempts again, and ResetAttempts makes
	// its last delivery count as its first.
	ResetFailures(job op.Origin)
	ResetAttempts(job op.Origin)
	// Suspend voids a job's receipt, and lets it sleep until a time. If the job
	// is cancelled, it ends instead.
	Suspend(job op.Origin, until Time, hasRun bool)
	MakeDue(job op.Origin)
	// Exempt takes a job out of the count of max_started, if it has started.
	Exempt(job op.Origin)
	// NoteOverBudget comes before a Suspend. The job then starts only once its
	// key and its queue are out of debt.
	NoteOverBudget(job op.Origin)
	// Cancel ends an unsettled job, or marks it if it runs. CancelAffected also
	// adds the job to Table.Affected, because the op does not name it.
	Cancel(job op.Origin)
	CancelAffected(job op.Origin, why wire.JobReason)
	// CancelDead turns the end of a dead job into a cancel, and discards its
	// dead letter.
	CancelDead(job op.Origin)
	// ReleaseName lets a job start that has waited for a hook of its name.
	ReleaseName(id op.GroupID, name uint64)
}

// Topic describes a topic.
type Topic struct {
	Name       string
	Exists     bool
	Partitions uint16
	Serial     uint64 // tells it from a deleted topic with the same id
}

// Group describes a group.
type Group struct {
	Topic        op.TopicID
	Partitions   uint16
	HasWorkflows bool // its jobs can be workflows or children
	IsByKey      bool // it has order=key
}

// Job describes a job in any state.
type Job struct {
	State       wire.JobState
	HasFinalEnd bool
	Cancelling  bool // it runs, and is cancelled
	LetterLive  bool // it is dead, and can be redriven
}

// Entry is a copy of the ledger entry that a job has from its first delivery
// until it is settled.
type Entry struct {
	Delivery           op.DeliveryID // the last one
	RetryAt            Time          // when it is due again, if it waits
	Attempts, Failures uint16

	Exists       bool
	IsOut        bool // a worker has it
	IsDead       bool // it waits for its dead letter
	HasExpired   bool // it waits because its lease ran out, so its worker may still answer
	WasSuspended bool // its last delivery has ended with a suspension
	IsCancelled  bool // it ends when its delivery does
}

// Letter is the place of a dead letter. The zero value names none.
type Letter struct {
	Topic     op.TopicID
	Partition op.PartitionID
	Sequence  op.Sequence
	Serial    uint64 // of Topic
}

// Time is the machine's retry time, in milliseconds. Unlike log time, it also
// passes while the cluster is down.
type Time uint64

// Forever is the deadline of a wait that has none. Its value is in checkpoints.
const Forever Time = 1 << 55

// never is later than any due time.
const never Time = 1 << 62

func (t Time) add(span op.LogMillis) Time { return t + Time(span) }
