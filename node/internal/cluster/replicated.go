package cluster

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/diskwatch"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/internal/repair"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/peer"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// replicated is the cluster of one node of three.
type replicated struct {
	node    Host
	config  Config
	repairs *repair.Manager
	disk    *diskwatch.Watch

	peers  []Peer     // by id, this node too; with the addresses that they have announced
	self   int        // this node's peer index
	voters quorum.Set // the peer indexes of all nodes
	plane  *peer.Plane
	open   bool // the node may have links (invariant 2)
	up     [replica.NodesMax]bool

	bootstrap bootstrap
	majority  majority
	handover  handover
	fitness   fitness
	versions  versions
	readIndex readIndex
	watches   [replica.NodesMax]peerWatch
	caughtUp  caughtUp
	reports   reports
	restart   restart

	// Memory that is reused from message to message.
	event peer.Event
	in    replica.Message
	head  [replica.HeaderSize]byte
	parts [][]byte
}

func newReplicated(node Host, config Config, repairs *repair.Manager, disk *diskwatch.Watch) *replicated {
	c := &replicated{node: node, config: config, repairs: repairs, disk: disk, peers: slices.Clone(config.Peers)}
	slices.SortFunc(c.peers, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	c.self = c.indexOf(config.Self)
	c.voters = quorum.Cluster(len(c.peers))

	plane := peer.Config{Self: config.Self, Secret: config.Secret, Random: config.Random, Version: uint16(config.Settings.Version)}
	// An announcement needs no format version: it is never stored, and older
	// releases ignore it.
	plane.Announce = true
	for _, p := range c.peers {
		plane.Peers = append(plane.Peers, peer.Peer(p))
	}
	c.plane = peer.New(plane)
	repairs.Connect(links{c})
	return c
}

// others returns all nodes but this one.
func (c *replicated) others() quorum.Set { return c.voters.Without(c.self) }

// indexOf returns the peer index of a node, or -1.
func (c *replicated) indexOf(id uint16) int {
	return slices.IndexFunc(c.peers, func(p Peer) bool { return p.ID == id })
}

func (c *replicated) Identify(id store.Identity) {
	c.plane.SetIdentity(id.ClusterID)
	c.plane.SetLineage(peer.Lineage(id.Lineage))
	// A single node's directory that joins a cluster gets its links in
	// Bootstrap.
	c.open = !id.Lineage.Growing()
}

func (c *replicated) Bootstrap(ev *store.Event) {
	c.node.Identify()
	c.open = true
	c.bootstrap.begin(c, ev)
}

func (c *replicated) Join(ev *store.Event) {
	if ev.Identity.Lineage.Growing() {
		c.Bootstrap(ev)
		return
	}
	c.restart.pending = ev.Promised > 0 && !ev.Learner
	c.node.StartReplica(ev.Promised, ev.Learner)
}

func (c *replicated) OnReplicaStarted() {
	for peerIndex, up := range c.up {
		if up {
			c.node.Replica().OnPeer(c.node.Now(), peerIndex, true)
		}
	}
}

func (c *replicated) OnEvent(ev *net.Event) bool {
	if c.open {
		c.plane.OnEvent(c.node.Now(), ev)
		c.drain()
		c.hearPartialMessages()
	} else if ev.Kind == net.EventOpened {
		c.node.Coverage().Reach("node.peer_before_identity")
		c.node.Abort(ev.Conn) // the peer dials again
	}
	return true
}

// hearPartialMessages treats the first bytes of a long Append as a heartbeat.
// Other partial messages do not count, because they may come from a former
// leader.
func (c *replicated) hearPartialMessages() {
	now := c.node.Now()
	for peerIndex := range c.peers {
		part := c.plane.Receiving(c.peers[peerIndex].ID, now)
		isAppend := len(part) > 0 && replica.Kind(part[0]) == replica.KindAppend
		if isAppend && !c.fitness.overfull {
			c.watches[peerIndex].onBytes(now)
			c.node.Replica().OnBytes(now, peerIndex)
		}
	}
}

// drain handles what the other nodes did.
func (c *replicated) drain() {
	for c.node.Phase() != host.Ended && c.plane.Next(&c.event) {
		ev := &c.event
		peerIndex := c.indexOf(ev.Peer)
		switch ev.Kind {
		case peer.EventUp:
			c.watches[peerIndex].setRefusal("")
			c.node.Logf(host.Info, "node %d is connected", ev.Peer)
			c.setAddresses(peerIndex, Peer{ev.Peer, ev.Addr, ev.ClientAddr})
			c.versions.onUp(c, peerIndex, ev.Version)
			c.onLink(peerIndex, ev)
		case peer.EventDown:
			c.node.Logf(host.Info, "node %d is no longer connected: %s", ev.Peer, ev.Why)
			c.onLink(peerIndex, ev)
		case peer.EventMessage:
			c.onMessage(peerIndex, ev.Data)
		case peer.EventRefused:
			c.node.Logf(host.Warn, "no connection with node %d at %s: %s", ev.Peer, ev.Addr, ev.Why)
			// The id is what the other end claimed, and may be no peer's.
			if peerIndex >= 0 && !c.up[peerIndex] {
				c.watches[peerIndex].setRefusal(ev.Why)
			}
		case peer.EventInvalid:
		}
	}
}

// setAddresses takes the addresses with which a node has connected.
func (c *replicated) setAddresses(peerIndex int, p Peer) {
	if p != c.peers[peerIndex] && !slices.Contains(c.config.Peers, p) {
		c.node.Logf(host.Warn, "node %d announces addr %s and client_addr %s, and this node uses them: correct its entry in peers",
			p.ID, p.Addr, p.ClientAddr)
	}
	c.peers[peerIndex] = p
}

// onLink takes EventUp or EventDown.
func (c *replicated) onLink(peerIndex int, ev *peer.Event) {
	up := ev.Kind == peer.EventUp
	c.up[peerIndex] = up
	c.repairs.OnLink(peerIndex, up)
	if c.bootstrap.active {
		c.bootstrap.onLink(c, peerIndex, ev)
	}
	// A replica that starts later hears of the link in OnReplicaStarted.
	if c.node.Phase() >= host.Following {
		c.node.Replica().OnPeer(c.node.Now(), peerIndex, up)
		c.node.FollowRole()
	}
}

// onMessage passes a message to the part that its first byte names.
func (c *replicated) onMessage(peerIndex int, data []byte) {
	var err error
	switch {
	case repair.IsMessage(data):
		err = c.repairs.Receive(peerIndex, data)
	case isRoundMessage(data):
		err = c.readIndex.receive(c, peerIndex, data)
	default:
		err = c.onReplicaMessage(peerIndex, data)
	}

	id := c.peers[peerIndex].ID
	switch {
	case err == nil:
	case err == replica.ErrDivergent:
		c.node.ExitDivergent(fmt.Sprintf("%s: this node and the leader, node %d, have committed different entries; "+
			"one of the two directories does not belong here, perhaps the leader's: keep both, and see runbook RB-1", wire.CodeDivergentCommitted, id))
	default:
		c.node.LogBreach(fmt.Sprintf("node %d broke the protocol between nodes: %v", id, err))
		c.plane.Drop(id, err.Error())
	}
}

func (c *replicated) onReplicaMessage(peerIndex int, data []byte) error {
	m := &c.in
	if err := m.Decode(data, peerIndex, c.self); err != nil {
		return err
	}
	if c.node.RefusesVersion(m.Version) {
		return nil
	}

	// The bootstrap and the repairs need messages even while no replica runs.
	if c.bootstrap.active {
		c.bootstrap.onMessage(c, peerIndex, m)
	}
	c.repairs.Note(m)
	if c.node.Phase() < host.Following {
		return nil
	}
	if c.fitness.overfull && m.Kind == replica.KindAppend {
		return nil // its records would take more memory
	}

	err := c.node.Replica().Receive(c.node.Now(), m)
	c.watches[peerIndex].onMessage(c, m)
	c.reports.onMessage(c, m)
	c.fitness.onMessage(m)
	c.caughtUp.onMessage(c.node.Replica(), m)
	c.node.FollowRole()
	c.node.ApplyCommitted()
	if err == nil && c.node.Replica().Behind(m) {
		c.repairs.CatchUp(peerIndex)
	}
	return err
}

func (c *replicated) Tick() {
	if c.open {
		c.plane.Tick(c.node.Now())
	}
	c.drain()
	c.bootstrap.tick(c)

	// These two may begin a handover, which then goes on in the same turn.
	c.fitness.handOverIfUnfit(c)
	c.versions.raise(c)
	c.handover.advance(c)

	for peerIndex := range c.peers {
		c.watches[peerIndex].watchLag(c, peerIndex)
	}
	c.caughtUp.update(c.node)
	c.reports.tick(c)
	c.restart.tick(c)
	c.repairs.Tick()
	c.fitness.limitUnwritten(c)
	c.majority.update(c)
}

func (c *replicated) SendMessages() {
	for _, m := range c.node.Replica().TakeMessages() {
		c.send(&m)
	}
}

// send sends m. If the queue is full, m is dropped, and the replica
// retransmits.
func (c *replicated) send(m *replica.Message) {
	m.Damaged = c.repairs.HasDamage()
	m.RoomKiB = uint32(min(c.node.Store().Room()>>10, math.MaxUint32))
	m.Version = c.node.View().Settings().Version
	m.Put(c.head[:])
	c.parts = append(append(c.parts[:0], c.head[:]), m.Entries...)
	c.plane.Send(c.peers[m.To].ID, false, c.parts...)
}

// probeEvery is the time between two probes of a peer.
const probeEvery = repair.ProbeEvery

// probe asks a peer where its log ends. It sends a learner's pre-vote, because
// the answer to that binds nobody.
func (c *replicated) probe(peerIndex int) {
	c.send(&replica.Message{Kind: replica.KindPreVote, To: peerIndex, Learner: true})
}

func (c *replicated) EndTurn(out []net.Request) []net.Request {
	return c.plane.EndTurn(c.node.Now(), out)
}

func (c *replicated) Deadline() clock.Instant {
	at := min(c.majority.deadline(c), c.readIndex.deadline())
	if !c.open {
		return at
	}
	return min(at, c.plane.NextDeadline(), c.handover.deadline(c.node.Now()), c.bootstrap.deadline())
}

func (c *replicated) Refusing() wire.Code {
	if c.handover.active {
		return wire.CodeMetadataReadOnly
	}
	return c.majority.refusing
}

func (c *replicated) ShowLeader() {
	if c.node.Phase() == host.Serving {
		return
	}
	leader := Peer{ID: wire.NoLeader}
	if peerIndex, known := c.node.Replica().Leader(); known && peerIndex != c.self {
		leader = c.peers[peerIndex]
	}
	epoch := c.node.Replica().Epoch()
	changed := c.node.Sessions().SetLeader(leader.ID, epoch, leader.ClientAddr)
	if changed && leader.ID != wire.NoLeader {
		c.node.Logf(host.Info, "following node %d, leader epoch %d", leader.ID, epoch)
	}
}

// The rest of Cluster is up to one part each.

func (c *replicated) FinishGrowing(ev *store.Event) bool { return c.bootstrap.finishGrowing(c, ev) }
func (c *replicated) EpochStart() op.Op                  { return c.config.epochStart(c.versions.common(c)) }
func (c *replicated) HasRoom(bytes int64) bool           { return c.fitness.followerHasRoom(c, bytes) }
func (c *replicated) FollowerRoom() int64                { return c.fitness.followerRoom(c) }
func (c *replicated) HandOver()                          { c.handover.begin(c, 0) }
func (c *replicated) HandingOver() bool                  { return c.handover.active }
func (c *replicated) BeginRound()                        { c.readIndex.ask(c) }
func (c *replicated) ConfirmRound(round uint64)          { c.readIndex.confirm(round) }
func (c *replicated) Mark() quorum.Mark                  { return c.readIndex.mark(c) }
func (c *replicated) LedAt(m quorum.Mark) bool           { return c.readIndex.ledAt(c, m) }
func (c *replicated) Rounds() (needed, confirmed uint64) {
	return c.readIndex.needed, c.readIndex.confirmed
}

func (c *replicated) Admit(q *Request, a *inspect.Answer) bool { return c.readIndex.admit(c, q, a) }

func (c *replicated) Transfer(q *Request, leader uint16, a *inspect.Answer) bool {
	return c.handover.transfer(c, q, leader, a)
}
