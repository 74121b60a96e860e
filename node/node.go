package node

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/cluster"
	"github.com/mortarmq/mortarmq/node/cluster/diskwatch"
	"github.com/mortarmq/mortarmq/node/cluster/repair"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/maintenance/eraser"
	"github.com/mortarmq/mortarmq/node/maintenance/historytrim"
	"github.com/mortarmq/mortarmq/node/maintenance/retention"
	"github.com/mortarmq/mortarmq/node/maintenance/scheduler"
	"github.com/mortarmq/mortarmq/node/maintenance/tenants"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire/lineage"
)

// Node is one broker.
type Node struct {
	config Config
	incarnation

	machine   *machine.Machine
	view      machine.View
	work      *work.Meter
	sessions  *session.Sessions
	inspector *inspect.Inspector
	retention *retention.Planner
	trimmer   *historytrim.Trimmer
	eraser    *eraser.Eraser
	tenants   *tenants.Accounts
	scheduler *scheduler.Scheduler
	cluster   cluster.Cluster
	repairs   *repair.Manager
	queries   *operator.Queue
	disk      *diskwatch.Watch

	lastRepeated uint32 // the number of the last erasure that repeatErasures has proposed

	// The clock reading and the effects of the current turn.
	now clock.Reading
	out *Effects

	// The state of the epoch in which this node serves as the leader.
	epoch op.Epoch                    // 0 if the node does not serve
	refs  container.FIFO[session.Ref] // the proposer of each op that is proposed but not applied (invariant 3)

	resultBytesAhead int   // bytes of job results and workflow steps that were accepted despite the current backpressure; see admitsResult
	refused          write // the last write that exceeded a quota; see QuotaRefusal

	sealing  sealing
	downtime downtime

	// Memory that is reused from turn to turn.
	event  store.Event
	op     op.Op
	result machine.Result

	startedAt   clock.Reading
	identified  bool         // the sessions know the cluster id of the node's files
	lineage     lineage.Info // the lineage of the node's data; zero while it is unknown
	forkEpoch   op.Epoch     // the last epoch whose ops may have been lost; see recordFork
	unbounded   bool         // ops are applied without a work budget; see finishEntry
	drain       drain
	space       diskSpace
	stalls      stalls
	producerLog producerLog
	limitLog    limitLog
	meters      meters
}

// New returns a node, which starts to recover in its first Turn. If the
// configuration is invalid, the error names the option.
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
	for _, receipt := range c.Erasures {
		if _, err := inspect.ParseReceipt(receipt); err != nil {
			return nil, err
		}
	}

	n := &Node{config: c, machine: machine.New(), meters: newMeters(), disk: diskwatch.New(c.Timeouts.Disk)}
	n.view = n.machine.View()
	n.work = n.machine.Work()
	n.work.Max = c.TurnEntries
	n.config.Store.Work = n.work
	n.config.Store.Stagger = c.stagger()

	n.tenants = tenants.New(n.view, source{n})
	n.tenants.SetUsers(c.Session.Users)
	n.repairs = repair.New(repairHost{nodeHost{n}}, c.repair())
	n.cluster = cluster.New(clusterHost{nodeHost{n}}, c.cluster(), n.repairs, n.disk)
	n.incarnation = newIncarnation(n, host.New)
	// Seed the queries from NewClusterID and not from Config.Random, which must
	// stay secret because the handshakes between nodes use it.
	n.queries = operator.New(operatorHost{nodeHost{n}}, n.cluster, binary.BigEndian.Uint64(c.NewClusterID[:]))
	n.sessions = session.New(c.Session, n.machine, broker{n})
	n.inspector = inspect.New(n.view, n.sessions, source{n})
	n.retention = retention.New(n.view, retentionHost{n}, c.Retention)
	n.retention.SetEraseWithin(c.Store.EraseWithin)
	n.retention.SetMemory(cmp.Or(c.Store.TailBytesMax, segment.DefaultTailBytesMax))
	n.trimmer = historytrim.New(trimmerHost{operatorHost{nodeHost{n}}})
	n.eraser = eraser.New(eraserHost{trimmerHost{operatorHost{nodeHost{n}}}})
	n.scheduler = scheduler.New(operatorHost{nodeHost{n}}, c.Calendar)
	return n, nil
}

// Turn runs one iteration of the node's event loop. It processes the inputs,
// and appends the resulting effects to out, which the caller must have Reset.
// The first turn begins recovery. Inputs are borrowed for the call.
func (n *Node) Turn(now clock.Reading, in []Input, out *Effects) {
	if n.phase == host.Ended {
		panic("node: invariant 5: a turn after the exit")
	}
	n.now = now
	n.out = out
	n.work.BeginTurn()
	ready := n.Ready()

	// An entry that the last turn applied only in part comes first.
	if n.applying.left > 0 {
		n.applyCommitted()
	}
	if n.phase == host.New {
		n.phase = host.Recovering
		n.startedAt = now
		n.repairs.StartStore()
	}
	if n.store.NextDeadline() <= now.Mono {
		n.work.Step(work.Inputs, stepStore)
		n.store.Tick(now.Mono)
	}

	for i := 0; i < len(in) && n.phase != host.Ended; i++ {
		n.onInput(&in[i])
	}
	n.drainStore()
	n.identify()

	// Timers run after the inputs, which may have moved their deadlines.
	n.tickReplica()
	n.work.Step(work.Timers, stepTick)
	if n.sessions.NextDeadline() <= now.Mono {
		n.sessions.Tick(now)
	}
	n.space.resume(n)
	n.queries.Tick(now.Mono, len(in) > 0)
	n.scheduler.Tick()
	if n.Ready() {
		n.tenants.Tick(now.Mono)
	}
	n.trimmer.Tick()
	n.retention.Tick(now)
	n.eraser.Tick()

	n.endTurn()
	n.out = nil
	out.Audits = n.sessions.TakeAudits(out.Audits)
	out.Calls = n.sessions.TakeCalls(out.Calls)
	// Turns of recovery have no bound on their work.
	if ready {
		n.meters.turnEntriesMax = max(n.meters.turnEntriesMax, n.work.Turn().Entries)
	}
}

func (n *Node) onInput(in *Input) {
	switch in.Kind {
	case InputNet:
		if in.Net.Plane != net.PlaneClient && n.cluster.OnEvent(&in.Net) {
			return
		}
		n.queries.NoteClient(n.now.Mono)
		n.sessions.OnEvent(n.now, &in.Net)
	case InputDisk:
		n.work.Step(work.Inputs, stepDisk)
		n.disk.Complete(n.now.Mono, &in.Disk)
		if !n.queries.Complete(n.now.Mono, &in.Disk) && !n.repairs.Complete(&in.Disk) {
			n.store.Complete(n.now.Mono, &in.Disk)
		}
		n.drainStore()
	case InputQuery:
		n.queries.Add(in.Query)
	case InputCancel:
		n.queries.Cancel(in.Query.ID)
	case InputStop:
		n.work.Step(work.Inputs, stepStop)
		n.drain.begin(n)
	case InputUsers:
		n.config.Session.Users = in.Users
		n.tenants.SetUsers(in.Users)
		n.sessions.OnUsers(n.now, in.Users)
	case InputCallResult:
		n.sessions.OnCallResult(n.now, in.Result)
	case InputInvalid:
		panic("node: an input without a kind")
	}
}

// drainStore processes the store's pending events. It stops while an entry is
// only partly applied, because the remaining ops come first.
func (n *Node) drainStore() {
	for n.phase != host.Ended && n.applying.left == 0 && n.store.Next(&n.event) {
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
		n.readLineage()
		n.sessions.OnIdentity(n.now, id.ClusterID, promised)
		n.cluster.Identify(id)
		if n.config.Store.KeepFormat {
			n.pinVersion(n.store.FormatVersion())
		}
	}
}

// readLineage takes the lineage (the id of the data's history) from the store.
// While a single node's directory is being converted for a cluster, it has no
// lineage until the node has met the others.
func (n *Node) readLineage() {
	if id, _, _ := n.store.Known(); !id.Lineage.Growing() {
		n.lineage = lineage.Of(id.ClusterID, id.Lineage.Origin, id.Lineage.Draw)
	}
}

// tickReplica runs the due timers of the replica and of the cluster.
func (n *Node) tickReplica() {
	if n.phase == host.Ended {
		return
	}
	if n.phase >= host.Following && n.replica.NextDeadline() <= n.now.Mono {
		n.replica.Tick(n.now.Mono)
		n.followRole()
	}
	n.cluster.Tick()
}

// endTurn collects the effects of all parts, and the next deadline.
func (n *Node) endTurn() {
	out := n.out
	if n.phase == host.Ended {
		return
	}

	n.work.Step(work.Timers, stepEndTurn)
	// EndTurn may propose ops, so the batch is flushed after it.
	out.Net = n.sessions.EndTurn(n.now, out.Net)
	n.space.report(n)
	n.disk.Report(nodeHost{n})
	n.producerLog.report(n)
	n.limitLog.report(n)
	if n.phase == host.Serving && n.sessions.IDsUsedUp() {
		n.logf(LevelInfo, "leader epoch %d has used up its ids: starting the next one", n.replica.Epoch())
		n.config.Coverage.Reach("node.ids_used_up")
		n.phase = host.Following
		n.replica.EndEpoch()
	}

	// Send the ReadIndex round before the new entries, so that no follower
	// syncs before it responds to the round.
	n.cluster.BeginRound()
	n.replica.Flush(n.now.Mono)
	n.cluster.SendMessages()
	if n.phase != host.Ended && n.replica.Ended() {
		n.exit(true, epochsUsedUp)
		return
	}

	// Each background task does one piece of work per turn, and requests the
	// next turn immediately if it has more.
	n.work.Step(work.Background, stepSnapshot)
	more := n.checkpoint.advanceSnapshot(n)
	more = n.checkpoint.advance(n) || more
	n.work.Step(work.Background, stepSweep)
	more = n.machine.Sweep() || more

	out.Disk = n.store.Take(out.Disk)
	out.Deadline = min(n.store.NextDeadline(), n.sessions.NextDeadline(), n.queries.Deadline(), n.trimmer.Deadline(), n.eraser.Deadline())
	out.Deadline = min(out.Deadline, n.replica.NextDeadline(), n.cluster.Deadline(), n.retention.Deadline(), n.scheduler.Deadline())
	if n.Ready() {
		out.Deadline = min(out.Deadline, max(n.now.Mono, n.tenants.Deadline()))
	}
	if more || n.applying.left > 0 {
		out.Deadline = n.now.Mono
	}
	if n.drain.active {
		if n.drain.done(n) || n.now.Mono >= n.drain.until {
			n.exit(false, "stopped")
		}
		out.Deadline = min(out.Deadline, n.drain.until)
	}

	// Package repair counts the disk requests of the store, so it must see
	// out.Disk before other parts add their requests.
	var repairsDue clock.Instant
	out.Disk, repairsDue = n.repairs.EndTurn(out.Disk)
	out.Disk = n.queries.Take(out.Disk)
	out.Net = n.cluster.EndTurn(out.Net)
	n.disk.Submit(n.now.Mono, out.Disk)
	out.Deadline = min(out.Deadline, repairsDue, n.disk.Deadline(n.now.Mono))
}

// exit ends the node. After a failure it drops the turn's network and disk
// requests, because they may acknowledge something that is not durable.
func (n *Node) exit(failed bool, reason string) {
	n.phase = host.Ended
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
func (n *Node) Serving() bool { return n.phase == host.Serving }

// Ready reports whether the node responds to clients, either as the serving
// leader, or as a cluster member that directs them to the leader.
func (n *Node) Ready() bool {
	return n.phase == host.Serving || (n.phase == host.Following && !n.config.single())
}

// Following reports whether recovery is over and the node does not serve. When
// it first becomes true on a single node, the replicated state is exactly what
// was on the disk.
func (n *Node) Following() bool { return n.phase == host.Following }

// Machine returns the replicated state, for checkers. They must not change it.
func (n *Node) Machine() *machine.Machine { return n.machine }

// Sessions returns the in-memory state of the client connections, for checkers.
// They must not change it.
func (n *Node) Sessions() *session.Sessions { return n.sessions }
