package cluster

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/diskwatch"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/internal/repair"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// Cluster is the interface between a node and its cluster.
type Cluster interface {
	// Identify takes the identity of the node's files, as soon as it is known.
	Identify(id store.Identity)
	// SetVersion replaces the version of Config.Settings, before the replica
	// starts.
	SetVersion(version uint8)
	// Bootstrap handles EventEmptyDir, and initializes the directory.
	Bootstrap(ev *store.Event)
	// Join handles EventRecovered, and starts the replica.
	Join(ev *store.Event)
	// FinishGrowing handles the EventSuperblockDurable that turns a single
	// node's directory into that of a cluster. It returns false for any other.
	FinishGrowing(ev *store.Event) bool
	// Roster returns the peer indexes, or nil without a peer port.
	Roster() *quorum.Roster
	// StartReplica starts a new replica with its membership and its links.
	StartReplica(promised op.Epoch, learner bool)
	// IsOnlyVoter reports whether this node is a majority by itself.
	IsOnlyVoter() bool
	// EpochStart returns the first op of an epoch of this node.
	EpochStart() op.Op

	// OnEvent takes an event of a connection between nodes. It reports false if
	// the node has no such connections.
	OnEvent(ev *net.Event) bool
	// Tick does what is due, in each turn.
	Tick()
	// SendMessages sends the replica's outgoing messages.
	SendMessages()
	// EndTurn appends the requests of the links.
	EndTurn(out []net.Request) []net.Request
	// Deadline returns when Tick is next due, even without an event.
	Deadline() clock.Instant

	// Refusing returns the code with which this leader must refuse ops, or
	// CodeOK.
	Refusing() wire.Code
	// HasRoom reports whether the followers allow publishes of so many bytes.
	HasRoom(bytes int64) bool
	// FollowerRoom returns the most bytes of publishes that enough followers
	// for a majority can take, or math.MaxInt64 if they set no limit.
	FollowerRoom() int64

	// HandOver begins to pass the lead to any follower, if that is possible.
	HandOver()
	// HandingOver reports whether a handover is under way.
	HandingOver() bool
	// ShowLeader tells the sessions of a follower where the leader is.
	ShowLeader()

	// Admit reports whether q may run now. If not, q waits, or a holds its
	// refusal.
	Admit(q *Request, a *inspect.Answer) bool
	// Mark returns the present moment, for LedAt.
	Mark() quorum.Mark
	// LedAt reports whether this node is known to have had no successor at a
	// moment of the epoch in which it serves. If not, a round follows.
	LedAt(m quorum.Mark) bool
	// Rounds returns the last round that is waited for, and the last one that a
	// majority has answered.
	Rounds() (needed, confirmed uint64)
	// BeginRound asks the followers to confirm this leader, if Admit or LedAt
	// need that (ReadIndex).
	BeginRound()
	// ConfirmRound is called when the barrier of a round is committed.
	ConfirmRound(round uint64)
	// Transfer executes QueryTransfer. leader is the id of the present one, or
	// 0. It returns false while the handover is under way.
	Transfer(q *Request, leader uint16, a *inspect.Answer) bool
	// ChangeMembership executes QueryMembership. It returns false while the
	// change is under way.
	ChangeMembership(q *Request, a *inspect.Answer) bool
	// NotServing returns the error for a request that needs a serving leader.
	NotServing() (wire.Code, string)
	// Detachment says whether clients should use another node.
	Detachment() membership.Detachment
	// Describe fills in the fields of info about the other nodes and the
	// quorum.
	Describe(info *inspect.BrokerInfo)
	// Routes returns the routes as of the last turn.
	Routes() Routes
	// Linked returns the nodes that this one has a link to. The list is
	// replaced when it changes.
	Linked() []membership.Node
}

// Sessions is the part of session.Sessions that a cluster uses.
type Sessions interface {
	SetLeader(id uint16, epoch op.Epoch, addr string) (changed bool)
	ReadOnlyText() string
}

// Host is the node as its cluster needs it.
type Host interface {
	host.Node
	host.Proposer
	Sessions() Sessions
	// Accepts reports whether the node serves and accepts changes.
	Accepts() bool
	// Pending returns how many ops the node has proposed and not applied.
	Pending() int
	// Applying reports whether an entry is applied in part.
	Applying() bool
	// LeaderKeys returns what this node would impose as the leader.
	LeaderKeys() []membership.Key

	// Identify calls Cluster.Identify, if the store knows the identity by now.
	Identify() bool
	// StartReplica begins to take part in the replicated log.
	StartReplica(promised op.Epoch, learner bool)
	// FollowRole is called after anything that may change the replica's role.
	FollowRole()
	// ApplyCommitted applies what is committed, as much as this turn may.
	ApplyCommitted()
	// ForgetPending answers all requests that wait for a commit with
	// QUORUM_LOST.
	ForgetPending()

	// Abort closes a connection between nodes at once.
	Abort(conn net.ConnID)
	// LogBreach logs that a peer broke the protocol.
	LogBreach(text string)
	// RefusesVersion ends the node if it cannot use a log of that version.
	RefusesVersion(version uint8) bool
	// Fail ends the node.
	Fail(reason string)
	// ExitDivergent ends the node, whose commits are not the leader's.
	ExitDivergent(reason string)
}

// Routes has the fields of node.Routes.
type Routes struct {
	Leader             uint16
	Linked             [replica.NodesMax]uint16
	Relays, RelaysSoon bool
	Addrs, ClientAddrs [replica.NodesMax]string
}

// Request is an operator's query that waits for its answer.
type Request struct {
	inspect.Query
	Wait inspect.Wait

	round       uint64 // of readIndex, which it waits for; 0: none yet
	handingOver bool   // QueryTransfer has begun a handover

	// QueryMembership has proposed its change in this epoch.
	proposedIn op.Epoch
	step       voterStep
}

// IsQuestion reports whether the inspector answers the query.
func (q *Request) IsQuestion() bool {
	switch q.Kind {
	case inspect.QueryBackupBegin, inspect.QueryBackupRead, inspect.QueryBackupEnd:
		return false
	default:
		return !q.Kind.IsChange()
	}
}

// New returns the cluster of a node. With peers, it also connects repairs to
// them.
func New(node Host, config Config, repairs *repair.Manager, disk *diskwatch.Watch) Cluster {
	if len(config.Peers) == 0 && len(config.Join) == 0 {
		return &single{node: node, config: config}
	}
	return newReplicated(node, config, repairs, disk)
}
