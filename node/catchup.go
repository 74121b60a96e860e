package node

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// catchUp is a node's part in copying checkpoints, to it and from it
// (cluster.md, "Catch-up"). A single node has none, unless it leaves its
// cluster with this start: then it finishes or removes a copy.
type catchUp struct {
	n       *Node
	env     catchup.Env
	sources [replica.NodesMax]*catchup.Source
	fetcher *catchup.Fetcher
	swap    *catchup.Switch
	usage   catchup.Usage
	pace    pace
	repair  *repair
	rebuild rebuild
	intake  intake
	permits permits

	last  op.Number // of the log, when the fetch began
	log   waitLog
	level Level // at which the present attempt is logged

	closed  func() // goes on when the abandoned store is closed; nil without one
	reloads int
}

func newCatchUp(n *Node) *catchUp {
	if n.cluster.plane == nil && n.config.Store.Membership != store.MembershipShrink {
		return nil
	}
	c := &catchUp{n: n}
	c.env = catchup.Env{Host: c, Coverage: n.config.Coverage}
	for place := range c.sources {
		c.sources[place] = c.env.NewSource(place)
	}
	c.fetcher = c.env.NewFetcher(c, binary.BigEndian.Uint64(n.config.Random[:]), n.config.Store.ReadChunkBytes)
	c.swap = c.env.NewSwitch(func() { n.store.Start(n.now.Mono) })
	c.repair = newRepair(c)
	c.permits = permits{c: c, survey: c.env.NewSurvey()}
	return c
}

// Reloads returns how often the node has dropped its state, to recover from
// another node's checkpoint or after a repair. Each time Applied and Machine
// begin anew, as after a start.
func (n *Node) Reloads() int {
	if n.catchUp == nil {
		return 0
	}
	return n.catchUp.reloads
}

// startStore begins recovery. In a cluster a switch may have to be finished
// first.
func (n *Node) startStore() {
	if n.catchUp == nil {
		n.store.Start(n.now.Mono)
		return
	}
	n.catchUp.swap.Start()
}

// complete sees every completion, and reports whether it was not the store's.
func (c *catchUp) complete(done *disk.Completion) bool {
	if done.Tag.Owner == catchup.Owner {
		c.env.Complete(done)
		return true
	}
	c.usage.Completed(done)
	if c.closed != nil && inflight.IsFailedSync(done.Kind, done.Err) {
		c.Fail("the data directory", done.Err)
	}
	return c.closed != nil
}

// receive takes a message of package catchup.
func (c *catchUp) receive(place int, data []byte) error {
	m, err := catchup.Decode(data)
	switch {
	case err != nil:
		return err
	case m.ForDonor():
		c.repair.donors[place].Receive(&m)
		return nil
	case m.ForMender():
		return c.repair.mender.Receive(place, &m)
	case !m.ForSource():
		return c.fetcher.Receive(place, &m)
	case len(c.n.damages.list) > 0:
		return c.sources[place].Receive(&m, nil)
	}
	return c.sources[place].Receive(&m, c.n.store)
}

// note takes any message of another replica.
func (c *catchUp) note(m *replica.Message) {
	c.rebuild.note(m)
	c.permits.note(m)
	c.intake.note(c.n, m)
}

// fetch is called whenever the leader says that this node needs a checkpoint.
func (c *catchUp) fetch(leader int) {
	n := c.n
	if _, ok := n.store.Superblock(); !ok || !c.repair.mender.Idle() {
		return
	}
	sources := []int{leader}
	for place, up := range n.cluster.up {
		if up && place != leader {
			sources = append(sources, place)
		}
	}
	c.fetchFrom(sources, "the leader's journal no longer has what follows op "+utoa(uint64(n.Applied())))
}

// fetchFrom begins an attempt, if one is due.
func (c *catchUp) fetchFrom(sources []int, why string) {
	n := c.n
	from, begun := c.fetcher.Begin(sources)
	if !begun {
		return
	}
	if c.last, c.level = n.replica.Last(), LevelDebug; c.log.due(n.now.Mono) {
		c.level = LevelWarn
	}
	n.logf(c.level, "%s: fetching the checkpoint of node %d", why, n.cluster.peers[from].ID)
}

// tick does what is due, in each turn.
func (c *catchUp) tick() {
	n := c.n
	if n.phase == phaseEnded {
		return
	}
	n.store.KeepJournalFrom(n.replica.KeepFrom())
	c.pace.advance(n.now.Mono, n.replica.Commit(), n.meters.batchBytes.Sum)
	n.replica.HoldReads(c.pace.holds())
	for _, s := range c.sources {
		s.Hold(c.pace.holds())
		s.Tick(n.replica.KeepFrom(), n.store.CheckpointOp())
	}
	if c.fetcher.Active() && n.replica.Last() > c.last {
		c.fetcher.GiveUp("the log goes on without it")
	}
	c.fetcher.Tick()
	c.intake.tick(n)
	c.permits.tick()
	c.rebuild.tick(c)
	c.repair.tick()
	if !c.fetcher.Ready() || !n.replica.VoteSaved() {
		return
	}
	if own, ok := c.superblock(); ok {
		if offer := c.fetcher.Finish(); offer != nil {
			c.reload(offer, own)
		}
	}
}

// onPeer is called when a node is connected, or no longer.
func (c *catchUp) onPeer(place int, up bool) {
	c.fetcher.OnPeer(place, up)
	c.repair.mender.OnPeer(place)
	c.rebuild.voters[place] = false
	c.permits.flushes[place] = countedFlush{}
}

// superblock returns this node's, and whether a copy may replace its files now.
func (c *catchUp) superblock() (format.Superblock, bool) {
	if c.rebuild.own != nil {
		return *c.rebuild.own, c.rebuild.sources() != nil
	}
	return c.n.store.Superblock()
}

// Blank implements catchup.Follower.
func (c *catchUp) Blank() format.Superblock {
	own, _ := c.superblock()
	return format.Superblock{ClusterID: own.ClusterID, Lineage: own.Lineage, Clustered: own.Clustered}
}

// reload switches to a copy.
func (c *catchUp) reload(offer *format.Superblock, own format.Superblock) {
	n := c.n
	fetched, kept := c.fetcher.Bytes()
	n.logf(LevelInfo, "switching to the checkpoint at op %d: %d bytes were fetched, and %d were here", offer.CheckpointOp, fetched, kept)
	c.log, c.rebuild = waitLog{}, rebuild{}
	own.Promised = max(own.Promised, offer.Promised) // only a rebuild takes a higher one
	c.abandon(func() { c.swap.Commit(offer, &own) })
}

// abandon drops the store and all that came from it, and calls closed when its
// files are. Connections stay.
func (c *catchUp) abandon(closed func()) {
	n := c.n
	c.closed = closed
	c.reloads++
	for _, s := range c.sources {
		s.End("it replaces files itself")
	}
	n.phase, n.store, n.replica = phaseRecovering, store.New(n.config.Store), n.newReplica()
	n.machine.Reset()
	n.applying, n.replayed = applying{}, 0
	if !fault.On("checkpoint_outlives_store") {
		n.checkpoint = checkpointing{}
	}
	n.appliedHeader, n.appliedHash = op.Header{}, op.Hash{}
	n.stalled, n.damages.list = false, nil
	c.intake = intake{}
	c.permits.startWaits = false
}

// endTurn adds to the effects. So far they have the store's requests alone.
func (c *catchUp) endTurn(out *Effects) {
	c.usage.Submitted(len(out.Disk))
	if c.closed != nil {
		var closed bool
		if out.Disk, closed = c.usage.Close(out.Disk); closed {
			c.closed()
			c.closed = nil
		}
	}
	c.pace.waiting = c.n.replica.Waiting()
	out.Disk = c.env.Take(out.Disk)
	out.Deadline = min(out.Deadline, c.env.NextDeadline(), c.fetcher.Deadline(), c.pace.deadline())
	out.Deadline = min(out.Deadline, c.repair.mender.Deadline(), c.rebuild.deadline())
	for _, s := range c.sources {
		out.Deadline = min(out.Deadline, s.Deadline())
	}
}

// Objection implements catchup.Follower.
func (c *catchUp) Objection(offer *format.Superblock) string {
	n := c.n
	switch own, _ := c.superblock(); {
	case offer.ClusterID != own.ClusterID || offer.Lineage != own.Lineage:
		return "it is of another cluster"
	case c.rebuild.own != nil: // this node has no log
	case offer.CheckpointOp == 0:
		return "it has none"
	case offer.Promised > n.replica.Epoch():
		// This node's leader may be deposed, and not have the entry.
		return "that node is in a later epoch"
	case !fault.On("catchup_over_newer_log") && n.replica.Covers(replica.Position{Number: offer.CheckpointOp, Hash: offer.CheckpointHash}):
		n.config.Coverage.Reach("catchup.own_log_is_newer")
		return "this node's log has all that is in it"
	}
	return ""
}

// GaveUp implements catchup.Follower.
func (c *catchUp) GaveUp(from int, why string) {
	c.n.logf(c.level, "the checkpoint of node %d was not taken: %s", c.n.cluster.peers[from].ID, why)
}

// Now implements catchup.Host.
func (c *catchUp) Now() clock.Instant { return c.n.now.Mono }

// Send implements catchup.Host.
func (c *catchUp) Send(to int, header, data []byte) {
	c.pace.spend(len(data))
	c.n.cluster.plane.Send(c.n.cluster.peers[to].ID, true, header, data)
}

// Stalled implements catchup.Host.
func (c *catchUp) Stalled(path string, err disk.Errno) {
	if n := c.n; n.waits.files.due(n.now.Mono) {
		n.logf(LevelWarn, "%s: the work on %s is delayed: %s", shortageOf(err), path, remedyOf(err))
	}
}

// Fail implements catchup.Host.
func (c *catchUp) Fail(path string, err disk.Errno) {
	if c.n.phase != phaseEnded {
		c.n.onStoreEvent(&store.Event{Kind: store.EventJournalFailed, Err: err, What: path + ": " + err.String()})
	}
}
