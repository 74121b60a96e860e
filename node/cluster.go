package node

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/peer"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// Peer is a node of the cluster.
type Peer struct {
	ID         uint16
	Addr       string // of its listener for peers
	ClientAddr string // of its listener for clients
}

// cluster is a node's part in a cluster of three: the connections to the other
// nodes, and who leads.
type cluster struct {
	peers []Peer      // by id; empty: a single node
	plane *peer.Plane // nil: a single node
	up    [replica.NodesMax]bool
	event peer.Event
	in    replica.Message
	head  [replica.HeaderSize]byte
	parts [][]byte // of a message that is sent

	// open says that the node knows whose files it has, or that it has none.
	// Before that it has no links: a peer would take it for an empty node.
	open     bool
	forming  forming
	quorum   quorum
	handover handover
	fitness  fitness
	caughtUp caughtUp
	reports  reports
	watches  [replica.NodesMax]peerWatch
}

func newCluster(c *Config) cluster {
	cl := cluster{peers: slices.Clone(c.Peers)}
	if len(c.Peers) == 0 {
		return cl
	}
	slices.SortFunc(cl.peers, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	config := peer.Config{Self: c.Store.NodeID, Secret: c.Secret, Random: c.Random, Version: uint16(c.Settings.Version)}
	for _, p := range cl.peers {
		config.Peers = append(config.Peers, peer.Peer{ID: p.ID, Addr: p.Addr})
	}
	cl.plane = peer.New(config)
	return cl
}

func (n *Node) newReplica() *replica.Replica {
	c := &n.config
	return replica.New(replica.Config{
		Self: max(0, n.cluster.place(c.Store.NodeID)), Nodes: max(1, len(c.Peers)), Seed: binary.BigEndian.Uint64(c.Random[:]),
		Lease: c.Timeouts.lease(), ElectionTimeout: c.Timeouts.Election, DiskTimeout: c.Timeouts.Disk, RestartWait: c.Timeouts.Restart,
		Patience:   c.Timeouts.patienceStep() * clock.Duration(max(0, slices.Index(c.LeaderPriority, c.Store.NodeID))),
		EpochStart: n.versions.epochStart(), Coverage: c.Coverage,
	}, journal{n})
}

// checkPeers names what is wrong with the table of peers.
func (c *Config) checkPeers() error {
	if c.NewClusterID == [16]byte{} {
		return errors.New("node: NewClusterID must not be zero")
	}
	if len(c.Peers) == 0 {
		return nil
	}
	seen := map[uint16]bool{}
	for _, p := range c.Peers {
		seen[p.ID] = true
	}
	switch {
	case len(c.Peers) != replica.NodesMax:
		return errors.New("peers: a cluster has three nodes, and a single node has no peers")
	case len(seen) != len(c.Peers) || seen[0]:
		return errors.New("peers: each node needs an id of its own, from 1 on")
	case !seen[c.Store.NodeID]:
		return errors.New("peers: this node's node_id is not among them")
	case len(c.Secret) == 0:
		return errors.New("a cluster needs a secret")
	}
	return nil
}

// tickPeers does what is due between the nodes.
func (n *Node) tickPeers() {
	if n.phase == phaseEnded {
		return
	}
	if n.phase >= phaseFollowing && n.replica.NextDeadline() <= n.now.Mono {
		n.replica.Tick(n.now.Mono)
		n.followRole()
	}
	if n.cluster.plane != nil {
		if n.cluster.open {
			n.cluster.plane.Tick(n.now.Mono)
		}
		n.drainPeers()
		n.askFormed()
		n.handOverIfUnfit()
		n.versions.raise()
		n.advanceHandover()
		n.watchLag()
		n.cluster.caughtUp.update(n)
		n.cluster.reports.tick(n)
		n.catchUp.tick()
		n.limitHeld()
	}
	n.updateQuorum()
}

// identify tells the plane whose files this node has. A directory that grows
// gets its links when it begins to form.
func (c *cluster) identify(id store.Identity) {
	c.plane.SetIdentity(id.ClusterID)
	c.plane.SetLineage(peer.Lineage(id.Lineage))
	c.open = !id.Lineage.Growing()
}

// place returns the place of a node in the table of peers.
func (c *cluster) place(id uint16) int {
	return slices.IndexFunc(c.peers, func(p Peer) bool { return p.ID == id })
}

// onPeerEvent takes an event of a connection between nodes.
func (n *Node) onPeerEvent(ev *net.Event) {
	if n.cluster.open {
		n.cluster.plane.OnEvent(n.now.Mono, ev)
		n.drainPeers()
		n.hearPartialMessages()
	} else if ev.Kind == net.EventOpened {
		n.config.Coverage.Reach("node.peer_before_identity")
		n.out.Net = append(n.out.Net, net.Request{Kind: net.RequestAbort, Conn: ev.Conn}) // the peer dials again
	}
}

// hearPartialMessages takes the first bytes of a long message as a sign of
// life.
func (n *Node) hearPartialMessages() {
	c := &n.cluster
	for place := range c.peers {
		if c.plane.Receiving(c.peers[place].ID, n.now.Mono) && !c.fitness.overfull && !fault.On("only_whole_messages_heard") {
			c.watches[place].heard = n.now.Mono
			n.replica.OnBytes(n.now.Mono, place)
		}
	}
}

// drainPeers handles what the other nodes did.
func (n *Node) drainPeers() {
	c := &n.cluster
	for n.phase != phaseEnded && c.plane.Next(&c.event) {
		ev := &c.event
		place := c.place(ev.Peer)
		switch ev.Kind {
		case peer.EventUp:
			c.up[place], c.watches[place].refusal = true, ""
			n.logf(LevelInfo, "node %d is connected", ev.Peer)
			n.versions.onUp(place, ev.Version)
			n.onPeer(place, ev)
		case peer.EventDown:
			c.up[place] = false
			n.logf(LevelInfo, "node %d is no longer connected: %s", ev.Peer, ev.Why)
			n.onPeer(place, ev)
		case peer.EventMessage:
			n.onPeerMessage(place, ev.Data)
		case peer.EventRefused:
			n.logf(LevelWarn, "no connection with node %d at %s: %s", ev.Peer, ev.Addr, ev.Why)
			if place >= 0 && !c.up[place] {
				c.watches[place].refusal = ev.Why
			}
		case peer.EventInvalid:
		}
	}
}

func (n *Node) onPeer(place int, ev *peer.Event) {
	n.catchUp.onPeer(place, ev.Kind == peer.EventUp)
	if n.cluster.forming.active {
		n.formWith(place, ev)
	}
	if n.phase >= phaseFollowing {
		n.replica.OnPeer(n.now.Mono, place, ev.Kind == peer.EventUp)
		n.followRole()
	}
}

func (n *Node) onPeerMessage(place int, data []byte) {
	c := &n.cluster
	err := c.in.Decode(data, place, c.place(n.config.Store.NodeID))
	if err == nil && n.versions.refuses(c.in.Version) {
		return
	}
	if err == nil && c.forming.active {
		n.formAfter(place, &c.in)
	}
	if err == nil {
		n.catchUp.note(&c.in)
	}
	if err == nil && n.phase >= phaseFollowing && (!c.fitness.overfull || c.in.Kind != replica.KindAppend) {
		err = n.replica.Receive(n.now.Mono, &c.in)
		if fault.On("leader_lease_on_wall_clock") {
			c.quorum.heardWall = n.now.Wall
		}
		n.watchMessage(&c.in)
		c.reports.onMessage(n, &c.in)
		c.fitness.note(&c.in)
		c.caughtUp.note(n.replica, &c.in)
		n.followRole()
		n.applyCommitted()
		if err == nil && n.replica.Behind(&c.in) {
			n.catchUp.fetch(place)
		}
	}
	if isPermitMessage(data) {
		err = n.catchUp.permits.receive(place, data)
	}
	if isRoundMessage(data) {
		err = n.queries.readIndex.receive(n, place, data)
	}
	if catchup.IsMessage(data) { // and so none of a replica
		err = n.catchUp.receive(place, data)
	}
	switch {
	case err == nil:
	case err == replica.ErrDivergent:
		n.exit(true, wire.CodeDivergentCommitted.String()+": this node and the leader, node "+utoa(uint64(c.peers[place].ID))+", have committed different entries; one of the two directories does not belong here, perhaps the leader's: keep both, and see runbook RB-1")
		n.out.Exit.Divergent = true
	default:
		text := fmt.Sprintf("node %d broke the protocol between nodes: %v", c.peers[place].ID, err)
		n.out.Logs = append(n.out.Logs, LogRecord{Level: LevelError, Text: text, Breach: true})
		c.plane.Drop(c.peers[place].ID, err.Error())
	}
}

// startReplica begins to take part in the replicated log.
func (n *Node) startReplica(promised op.Epoch, learner bool) {
	n.phase = phaseFollowing
	n.replica.Start(n.now.Mono, promised, learner)
	for place, up := range n.cluster.up {
		if up {
			n.replica.OnPeer(n.now.Mono, place, true)
		}
	}
	n.applyCommitted()
}

// sendMessages gives the messages of the replica to the plane.
func (n *Node) sendMessages() {
	c := &n.cluster
	if c.plane == nil {
		return
	}
	for _, m := range n.replica.TakeMessages() {
		n.sendMessage(&m)
	}
}

// sendMessage sends m. One that does not fit into the queue is lost: the
// replica notices.
func (n *Node) sendMessage(m *replica.Message) {
	c := &n.cluster
	n.describeFitness(m)
	m.Version = n.view.Settings().Version
	m.Put(c.head[:])
	c.parts = append(append(c.parts[:0], c.head[:]), m.Entries...)
	c.plane.Send(c.peers[m.To].ID, false, c.parts...)
}

// followRole notices that this node has ceased to lead, or follows another
// node.
func (n *Node) followRole() {
	r := n.replica
	if n.epoch != 0 && (!r.Leads() || r.Epoch() != n.epoch) {
		n.endEpoch()
	}
	c := &n.cluster
	if c.plane == nil || n.phase == phaseServing {
		return
	}
	id, addr, epoch := uint16(wire.NoLeader), "", r.Epoch()
	if place, known := r.Leader(); known && c.peers[place].ID != n.config.Store.NodeID {
		id, addr = c.peers[place].ID, c.peers[place].ClientAddr
	}
	if n.sessions.SetLeader(id, epoch, addr) && id != wire.NoLeader {
		n.logf(LevelInfo, "following node %d, leader epoch %d", id, epoch)
	}
}

// endEpoch ends the epoch in which this node served. Nobody is told anymore
// what becomes of its ops: those in entries may be committed or not.
func (n *Node) endEpoch() {
	epoch := n.epoch
	n.epoch = 0
	if n.phase != phaseServing && n.refs.n == 0 && n.cluster.plane == nil {
		return // it ran out of ids, and no other node can lead the next epoch
	}
	n.finishEntry() // its proposers hear the outcome
	n.phase = phaseFollowing
	n.config.Coverage.Reach("node.deposed")
	n.logf(LevelWarn, "leader epoch %d of this node has ended", epoch)
	n.failPending(epoch)
	n.sessions.OnEpoch(n.now, epoch, false)
}

// failPending tells the proposers of all ops that are not applied that nobody
// knows what becomes of them.
func (n *Node) failPending(epoch op.Epoch) {
	h := op.Header{Epoch: epoch, LogTime: n.replica.LogTime(n.now.Mono)}
	n.replica.EachPending(epoch, &n.op, func(sealed bool) {
		if n.op.Kind == op.KindEpochStart {
			return
		}
		code := wire.CodeQuorumLost
		if !sealed {
			code = wire.CodeStaleLeaderEpoch
		}
		n.reportOutcome(&h, &machine.Result{Code: code})
	})
}

// peersDeadline returns when the plane or the forming of a cluster goes on
// though nothing happened.
func (n *Node) peersDeadline() clock.Instant {
	if !n.cluster.open {
		return clock.Never
	}
	at := min(n.cluster.plane.NextDeadline(), n.cluster.handover.deadline(n.now.Mono))
	if f := &n.cluster.forming; f.active {
		at = min(at, f.askAt)
	}
	return at
}
