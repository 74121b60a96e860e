package shared

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Host is what shared groups need of the session that they are part of. All
// calls happen within a turn, and none calls back.
type Host interface {
	Log
	Clock
	Budget

	// Stopping reports whether the node is shutting down.
	Stopping() bool
	// NotServing returns the refusal that makes a client repeat its receive
	// with the next leader.
	NotServing() (wire.Code, string)
	// RefusalText returns the usual message of a code.
	RefusalText(code wire.Code) string
	// SuspectAfter returns after how many failed attempts a job may be what
	// kills its workers.
	SuspectAfter(maxAttempts uint16) uint16
}

// Log is the replicated log and the records in it.
type Log interface {
	// Propose queues an op, or refuses it. Groups.OnOutcome follows for an op
	// that it has queued. o may change once it returns.
	Propose(o *op.Op) wire.Code
	// Pending returns how many ops of any proposer are not applied yet.
	Pending() int
	// Refusing returns why ops are refused at present, or CodeOK.
	Refusing() wire.Code
	// LedAt reports whether this node is known to have had no successor at a
	// moment. If not, Groups.OnConfirmed follows, unless it has no majority.
	LedAt(m quorum.Mark) bool
	// Record returns a record if it is in memory. If pending is set, it is
	// being read and Groups.OnRecords follows. If neither is, it is damaged or
	// gone.
	Record(topic op.TopicID, part op.PartitionID, seq op.Sequence) (rec format.Record, ok, pending bool)
}

// Clock is the time of the turn, and what the node knows of its own outages.
type Clock interface {
	Now() clock.Instant
	Wall() clock.WallMillis
	// LogTime returns the log time of an op that is proposed now.
	LogTime() op.LogMillis
	// InstantOf returns when log time will reach t.
	InstantOf(t op.LogMillis) clock.Instant
	// SinceWritten returns the age of the entry that was applied last.
	SinceWritten() clock.Duration
	// TakeOutage returns for how long, since the last call, the node has
	// refused changes or not run, and for how long its commits have stalled.
	TakeOutage() (refused, stalled clock.Duration)
	// Stalls reports whether commits stall at present.
	Stalls() bool
	// ExpirySlack returns how long after its deadline a lease expires.
	ExpirySlack() clock.Duration
	// MayHoldRenewal reports whether a lease that has been overdue for some
	// time may have a punctual renewal among the frames that wait in this node.
	MayHoldRenewal(overdue clock.Duration) bool
}

// Budget is what shared groups use up together with partitioned ones.
type Budget interface {
	// LacksMemory reports whether groups_max_bytes is used up.
	LacksMemory() bool
	// IndexIsFull reports whether the indexes have used up their part of it.
	IndexIsFull() bool
	// LacksStorage reports whether a quota stops all jobs of a topic.
	LacksStorage(op.TopicID) bool
	// StepsWait reports whether a quota or a full disk lets no step begin.
	StepsWait(op.TopicID) bool
	// DeferRoom returns past how many more delayed jobs the groups may move.
	DeferRoom() int
	// ReserveDefers takes n of that room while an op is in the log's queue. A
	// negative n gives it back.
	ReserveDefers(n int)
	// DeliveryIDs returns the last delivery id that this leader has used, and
	// how many follow it in this epoch.
	DeliveryIDs() (last op.DeliveryID, left uint64)
	// UseDeliveryIDs uses up the next n.
	UseDeliveryIDs(n uint64)
}

// Client is a connection that may have receives.
type Client interface {
	// Receiver returns its receives, or nil if it has none in this epoch.
	Receiver() *Receiver
	// UserName returns the name of its user, or "" in a broker without users.
	UserName() string
	// Update applies what the connection has missed: the end of an epoch, new
	// rights or a stop. That may end its receives.
	Update()
	// SetContent fills in key, value, headers and time of a MSG, as far as this
	// client understands them.
	SetContent(m *wire.Msg, rec *format.Record)
}

// Config has the broker's values for what a group does not set itself.
type Config struct {
	LeaseMillis uint32
	Defaults    op.Overrides
}
