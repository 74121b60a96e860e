package node

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/retention"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/work"
)

type phase uint8

const (
	phaseNew        phase = iota // before the first turn
	phaseRecovering              // the store loads the checkpoint and replays the journal
	phaseFollowing               // recovered; another node leads, or none
	phaseServing                 // the node leads and answers clients
	phaseEnded                   // Effects.Exit was set
)

// Node is one broker.
type Node struct {
	config    Config
	phase     phase
	store     *store.Store
	machine   *machine.Machine
	view      machine.View
	replica   *replica.Replica
	sessions  *session.Sessions
	inspector *inspect.Inspector
	retention *retention.Planner
	work      *work.Meter

	// Of the current turn.
	now clock.Reading
	out *Effects

	cluster  cluster
	versions versions
	catchUp  *catchUp // nil: a single node
	refs     refQueue
	sealing  sealing
	downtime downtime
	epoch    op.Epoch // in which this node serves and refs were proposed, or 0

	// Memory that is reused from turn to turn.
	event   store.Event
	op      op.Op
	result  machine.Result
	scratch []byte

	applying      applying
	unbounded     bool      // see finishEntry
	appliedHeader op.Header // of the last entry that was applied
	appliedHash   op.Hash   // likewise
	replayed      int       // entries that recovery applied
	committed     op.Number // up to which it applies them
	checkpoint    checkpointing
	stalled       bool // the journal waits for space or a file descriptor
	waits         waits
	early         *op.Builder   // see planted.go
	delayed       []net.Request // likewise
	damages       damages
	space         diskSpace
	disk          diskWatch
	identified    bool // the sessions know the cluster id of the node's files
	startedAt     clock.Reading
	stopping      bool
	drainUntil    clock.Instant // set when stopping
	queries       queries
	meters        meters
}

// diskSpace is what the store reported last about the file system of the data
// directory.
type diskSpace struct {
	free, total, reserve int64 // bytes
	low                  bool  // free is below the reserve
}

// New returns a node that has done nothing yet. An error names the option that
// is not valid.
func New(c Config) (*Node, error) {
	c.setDefaults()
	if err := c.Session.Validate(); err != nil {
		return nil, err
	}
	if err := c.Store.Validate(); err != nil {
		return nil, err
	}
	if err := c.checkPeers(); err != nil {
		return nil, err
	}
	n := &Node{config: c, machine: machine.New(), meters: newMeters()}
	n.disk.timeout = c.Timeouts.Disk
	n.view, n.work = n.machine.View(), n.machine.Work()
	n.work.Max, n.config.Store.Work = c.TurnEntries, n.work
	n.cluster, n.versions.n = newCluster(&n.config), n
	n.config.Store.Stagger = n.cluster.place(c.Store.NodeID) + 1
	n.store = store.New(n.config.Store)
	n.replica, n.catchUp = n.newReplica(), newCatchUp(n)
	n.sessions = session.New(c.Session, n.machine, broker{n})
	n.inspector = inspect.New(n.view, n.sessions, source{n})
	n.retention = retention.New(n.view, retentionHost{n}, c.Retention)
	return n, nil
}

// Turn processes inputs and appends what follows from them to out, which the
// caller has Reset. The first turn begins recovery. Inputs are borrowed for the
// call.
func (n *Node) Turn(now clock.Reading, in []Input, out *Effects) {
	if n.phase == phaseEnded {
		panic("node: invariant 5: a turn after the exit")
	}
	n.now, n.out = now, out
	n.work.BeginTurn()
	ready := n.Ready()
	if fault.Enabled {
		n.applyEarly()
	}
	if n.applying.left > 0 {
		n.applyCommitted()
	}
	if n.phase == phaseNew {
		n.phase = phaseRecovering
		n.startedAt = now
		n.startStore()
	}
	if n.store.NextDeadline() <= now.Mono {
		n.work.Step(work.Inputs, stepStore)
		n.store.Tick(now.Mono)
	}
	for i := 0; i < len(in) && n.phase != phaseEnded; i++ {
		n.onInput(&in[i])
	}
	n.drainStore()
	n.identify()
	n.tickPeers()
	n.work.Step(work.Timers, stepTick)
	if n.sessions.NextDeadline() <= now.Mono {
		n.sessions.Tick(now)
	}
	n.answerQueries(len(in) > 0)
	n.retention.Tick(now)
	n.endTurn()
	out.Audits = n.sessions.TakeAudits(out.Audits)
	if ready {
		n.meters.turnEntriesMax = max(n.meters.turnEntriesMax, n.work.Turn().Entries)
	}
}

func (n *Node) onInput(in *Input) {
	switch in.Kind {
	case InputNet:
		if in.Net.Plane != net.PlaneClient && n.cluster.plane != nil {
			n.onPeerEvent(&in.Net)
			return
		}
		n.queries.busyUntil = n.now.Mono.Add(busyFor)
		n.sessions.OnEvent(n.now, &in.Net)
	case InputDisk:
		n.work.Step(work.Inputs, stepDisk)
		n.disk.complete(n.now.Mono, &in.Disk)
		if !n.queries.lender.Complete(n.now.Mono, &in.Disk) && (n.catchUp == nil || !n.catchUp.complete(&in.Disk)) {
			n.store.Complete(n.now.Mono, &in.Disk)
		}
		n.drainStore()
	case InputQuery:
		n.addQuery(in.Query)
	case InputCancel:
		n.cancelQuery(in.Query.ID)
	case InputStop:
		n.work.Step(work.Inputs, stepStop)
		n.beginStop()
	case InputUsers:
		n.sessions.OnUsers(n.now, in.Users)
	case InputInvalid:
		panic("node: an input without a kind")
	}
}

// drainStore processes the events that the store has, unless ops wait to be
// applied: those come first.
func (n *Node) drainStore() {
	for n.phase != phaseEnded && n.applying.left == 0 && n.store.Next(&n.event) {
		n.onStoreEvent(&n.event)
	}
}

// identify passes the cluster id of the node's files to the sessions as soon as
// the store has read it.
func (n *Node) identify() {
	if n.identified {
		return
	}
	if id, promised, ok := n.store.Known(); ok {
		n.identified = true
		n.sessions.OnIdentity(n.now, id.ClusterID, promised)
		if n.cluster.plane != nil {
			n.cluster.identify(id)
		}
	}
}

func (n *Node) endTurn() {
	out := n.out
	if n.phase == phaseEnded {
		n.out = nil
		return
	}
	n.work.Step(work.Timers, stepEndTurn)
	// EndTurn may propose ops, so the batch is flushed after it.
	out.Net = n.sessions.EndTurn(n.now, out.Net)
	n.logSpace()
	n.disk.report(n)
	n.logProducers()
	if n.phase == phaseServing && n.sessions.IDsUsedUp() {
		n.logf(LevelInfo, "leader epoch %d has used up its ids: starting the next one", n.replica.Epoch())
		n.config.Coverage.Reach("node.ids_used_up")
		n.phase = phaseFollowing
		n.replica.EndEpoch()
	}
	if n.dawdles() {
		out.Deadline = n.startedAt.Mono.Add(dawdleTime)
		n.out = nil
		return
	}
	n.replica.Flush(n.now.Mono)
	n.sendMessages()
	if n.phase != phaseEnded && n.replica.Ended() {
		n.exit(true, epochsUsedUp)
		n.out = nil
		return
	}
	n.work.Step(work.Background, stepSnapshot)
	more := n.advanceSnapshot()
	more = n.advanceCheckpoint() || more
	n.work.Step(work.Background, stepSweep)
	more = n.machine.Sweep() || more
	out.Disk = n.store.Take(out.Disk)
	out.Deadline = min(n.store.NextDeadline(), n.sessions.NextDeadline(), n.queries.deadline(), n.replica.NextDeadline(), n.peersDeadline(), n.quorumDeadline(), n.retention.Deadline())
	if n.early != nil || more || n.applying.left > 0 {
		out.Deadline = n.now.Mono
	}
	if n.stopping {
		if n.drained() || n.now.Mono >= n.drainUntil {
			n.exit(false, "stopped")
		}
		out.Deadline = min(out.Deadline, n.drainUntil)
	}
	if n.catchUp != nil {
		n.catchUp.endTurn(out)
	}
	out.Disk = n.queries.lender.Take(out.Disk)
	if n.cluster.plane != nil {
		out.Net = n.cluster.plane.EndTurn(n.now.Mono, out.Net)
	}
	n.disk.submit(n.now.Mono, out.Disk)
	out.Deadline = min(out.Deadline, n.disk.deadline(n.now.Mono))
	if fault.On("effects_next_turn") {
		n.delayEffects()
	}
	n.out = nil
}

// exit ends the node. After a failure it drops the effects of the turn: they
// may acknowledge what is not durable.
func (n *Node) exit(failed bool, reason string) {
	n.phase = phaseEnded
	n.replica.Halt()
	n.out.Exit = &Exit{Failed: failed, Reason: reason}
	if failed {
		n.out.Net, n.out.Disk = n.out.Net[:0], n.out.Disk[:0]
	}
}

func (n *Node) logf(level Level, format string, args ...any) {
	n.out.Logs = append(n.out.Logs, LogRecord{Level: level, Text: fmt.Sprintf(format, args...)})
}

// Serving reports whether the node leads and answers clients.
func (n *Node) Serving() bool { return n.phase == phaseServing }

// Ready reports whether clients are answered: the node serves, or tells them
// which one does.
func (n *Node) Ready() bool {
	return n.phase == phaseServing || n.phase == phaseFollowing && n.cluster.plane != nil
}

// Following reports whether recovery is over and the node does not serve. At
// first the replicated state of a single node is exactly what the disk held.
func (n *Node) Following() bool { return n.phase == phaseFollowing }

// Machine returns the replicated state, for checkers. They must not change it.
func (n *Node) Machine() *machine.Machine { return n.machine }

// Sessions returns the volatile state, for checkers. They must not change it.
func (n *Node) Sessions() *session.Sessions { return n.sessions }
