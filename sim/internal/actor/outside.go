package actor

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/wire"
)

// World is what actors can ask of the rest of a run.
type World interface {
	// Leader returns the node that has served the highest epoch, or the first.
	Leader() Node
	// Uptime reads a clock that never runs slower than log time.
	Uptime() clock.Instant
	// ShortestLease returns the shortest lease that any group can have had.
	ShortestLease() clock.Duration
	// FewestAttempts is the same for attempts.
	FewestAttempts() int64
	// TookAsOld reports whether retention has removed a message, given by its
	// topic and the number in its content.
	TookAsOld(topic string, message uint64) bool
	// FileWith describes a file that has one of the values, or is "".
	FileWith(values [][]byte) string
	// HadFullDisk reports whether any node has been short of space.
	HadFullDisk() bool
	// CheckAcknowledged checks that a publish with an OK is durable.
	CheckAcknowledged(*checker.Publish)
	// CheckJobID checks the id that a publish has returned.
	CheckJobID(wire.JobID)
	// CheckKept checks a reset of a group to a time. alone says that no other
	// change is under way.
	CheckKept(group op.GroupID, breaks []checker.Break, alone bool)
}

// Process is what actors read of a running node.Node.
type Process interface {
	Machine() *machine.Machine
	Sessions() *session.Sessions
	Pending() int
}

// Node is a machine that runs the broker. Two are equal if they are the same
// machine.
type Node interface {
	Name() string     // of its host
	Addr() string     // for clients
	Process() Process // nil while it is down
	Serving() bool
	Stopping() bool // for the end of the run
	Incarnation() int
	Term() int // numbers the periods in which it serves
	BinaryVersion() uint8
	Uptime() clock.Instant
	Wall() clock.WallMillis

	// Query asks the admin side, and returns the id that the answer will have.
	Query(inspect.Query) uint64
	WantTurn()
	// FillDisk takes all space but free bytes, for a span.
	FillDisk(free int64, span clock.Duration)
	// Segments returns where the files of a partition begin, in order.
	Segments(op.TopicID, op.Generation, op.PartitionID) []op.Sequence
}

// Leases is the check of leases and backoffs. It learns here what clients do
// with their deliveries.
type Leases interface {
	OnDeliveredToMarking(delivery uint64)
	OnWorking(delivery uint64)
	OnRenewed(delivery uint64, asked clock.Instant)
	OnGivenBack(delivery uint64, delay clock.Duration)
	OnReleased(delivery uint64)
	WasReleased(delivery uint64) bool
	WasResumed(delivery uint64, epoch op.Epoch) bool
	LeaseOf(delivery uint64) (sentAt clock.Instant, lease clock.Duration)
}

// Delays gives messages their delays, and learns by when they are due.
type Delays interface {
	Choose(h *checker.Publish, planned clock.Duration) clock.Duration
	OnAcknowledged(*checker.Publish)
	LacksDueTimes() bool
}

// Faults has the waivers that follow from the faults so far.
type Faults interface {
	IfLoss() waiver.Reason
	IfDamage() waiver.Reason
	IfUntrue() waiver.Reason
	IfUnsynced(op.Epoch) waiver.Reason
}
