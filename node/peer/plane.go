package peer

import (
	"crypto/hmac"
	"crypto/sha256"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire/msgtrans"
)

// Limits.
const (
	// MessageBytes is the longest message: a log entry with the longest op, and
	// its headers.
	MessageBytes = 16<<20 + 64<<10
	// QueueBytes is how much may be queued for one connection of a peer before
	// Send accepts no further message.
	QueueBytes = 8 << 20
	// PeersMax is the most links that a node has, also to guests.
	PeersMax = 16
	// AcceptedMax is how many accepted sockets a plane needs: for
	// unauthenticated connections, for the links, and some that are new or are
	// being closed.
	AcceptedMax = unauthMax + 2*PeersMax + 8

	unauthMax         = 256
	unauthPacketBytes = 512
	keptBytes         = 2 << 20 // larger buffers are not kept

	openTimeout  = 3 * clock.Second // from the dial to Up, and from Up to the bulk connection
	pingInterval = clock.Second     // of a connection on which nothing else is sent
	silenceMax   = 5 * clock.Second // without a byte from the peer, or without one that it takes
	backoffMin   = 50 * clock.Millisecond
	backoffMax   = clock.Second
	refusalEvery = 10 * clock.Second // EventRefused because of unauthenticated connections
	repeatEvery  = clock.Minute      // EventRefused of one peer for the same reason
)

// Config configures a Plane.
type Config struct {
	Self   uint16 // the id of this node
	Peers  []Peer // the founders of the cluster
	Secret []byte // the same on every node
	// Random seeds the challenges. It must be fresh for each process.
	Random [32]byte
	// Version is the highest version of the messages that this node
	// understands.
	Version uint16
	// Announce has this node tell the others its own entry in Peers, so that
	// they find it at a new address. Announcements are accepted in any case.
	Announce bool
	// Advertise, unless its ID is 0, is announced in place of that entry. Peers
	// may then lack this node.
	Advertise Peer
}

// Peer is a node of the cluster.
type Peer struct {
	ID   uint16
	Addr string // HOST:PORT of its listener for peers

	ClientAddr string // of its listener for clients; a Plane only passes it on
}

// Plane holds a node's links to the other nodes of its cluster.
//
// In each turn its owner passes all events of PlanePeer and PlaneDialed to
// OnEvent, then calls Tick. After each of them it calls Next until that returns
// false. At the end it calls EndTurn. The ConnIDs of all dials are chosen here,
// from 1 on.
//
// Invariants:
//
//  1. conns has the unauthenticated connections, the connections of the links,
//     and those that are being dialed; no others.
//  2. unauth is in the order in which the connections were accepted.
type Plane struct {
	versionAccess
	cfg      Config
	ids      []uint16 // of Peers, in rising order
	instance [16]byte // names this process
	cluster  [16]byte // zero: not known
	lineage  Lineage
	own      addresses // that this node announces
	recorded bool      // see SetMembers

	links      []link // one for each other node
	conns      map[net.ConnID]*conn
	unauth     []*conn
	probes     []*conn    // oldest first
	accepts    uint64     // connections that were accepted
	dials      net.ConnID // the last one that was dialed
	challenges uint64     // that were made

	now       clock.Instant
	reading   *conn         // has input that Next has not read
	events    []Event       // that Next has not returned
	requests  []net.Request // of this turn, without messages
	refusalAt clock.Instant // before it no unauthenticated connection causes an EventRefused
}

// New returns a Plane that has not dialed yet. Until SetIdentity, it accepts
// peers of any cluster.
func New(cfg Config) *Plane {
	assert(len(cfg.Secret) > 0, "there is no secret")
	assert(len(cfg.Peers) <= PeersMax, "there are too many peers")
	p := &Plane{cfg: cfg, conns: map[net.ConnID]*conn{}}
	p.versionAccess = unexported.Grant(p.setVersion)
	mac := hmac.New(sha256.New, cfg.Random[:])
	mac.Write([]byte("instance"))
	copy(p.instance[:], mac.Sum(nil))
	self := cfg.Advertise
	for _, peer := range cfg.Peers {
		p.ids = append(p.ids, peer.ID)
		if peer.ID == cfg.Self && self.ID == 0 {
			self = peer
		}
	}
	slices.Sort(p.ids)
	assert(self.ID == cfg.Self && len(slices.Compact(slices.Clone(p.ids))) == len(p.ids), "the table of peers lacks this node, or has an id twice")
	if cfg.Announce {
		p.own = announcement(self, len(cfg.Peers))
	}
	for _, peer := range cfg.Peers {
		if peer.ID != cfg.Self {
			p.addLink(peer).kind = toConfigured
		}
	}
	slices.SortFunc(p.links, func(a, b link) int { return int(a.id) - int(b.id) })
	return p
}

// SetIdentity sets the cluster id of this node's files. Zero means that it has
// no files, and adopts the id of its peers. Links that were made for another id
// end, and are opened again.
func (p *Plane) SetIdentity(cluster [16]byte) {
	if p.cluster == cluster {
		return
	}
	p.cluster = cluster
	// An empty node has links to any lineage. SetLineage does not end them if
	// the one that it adopts is zero.
	p.reopen("the cluster id of this node has changed", func(l *link) bool { return l.cluster != cluster || !p.lineage.fits(l.lineage) })
}

// versionAccess lets the cluster call Plane.setVersion.
type versionAccess = unexported.Access[func(version uint16)]

// setVersion replaces Config.Version. Only a handshake carries it, so all links
// end, and are opened again.
func (p *Plane) setVersion(version uint16) {
	if p.cfg.Version == version {
		return
	}
	p.cfg.Version = version
	p.reopen("this node has adopted the format version of its cluster", func(*link) bool { return true })
}

// reopen ends the links that are outdated, and those that are being opened.
func (p *Plane) reopen(why string, outdated func(*link) bool) {
	for i := range p.links {
		l := &p.links[i]
		switch {
		case l.up() && outdated(l):
			p.end(l, why)
		case l.dialing != nil && !l.up():
			p.abort(l.dialing) // it may have told the old one
			l.dialing, l.dialAt = nil, p.now
		}
	}
}

// OnEvent takes an event of PlanePeer or PlaneDialed.
func (p *Plane) OnEvent(now clock.Instant, ev *net.Event) {
	assert(p.reading == nil, "Next was not called until it returned false")
	p.now = now
	if ev.Kind == net.EventOpened && ev.Plane == net.PlanePeer {
		p.accept(ev)
		return
	}
	c := p.conns[ev.Conn]
	if c == nil {
		return // this end has given it up
	}
	switch ev.Kind {
	case net.EventOpened:
		p.open(c)
	case net.EventBytes:
		c.heardAt = now
		c.reader.input = ev.Data
		p.reading = c
	case net.EventProgress:
		if c.ready {
			p.link(c.peer).queues[c.channel].progress(now, ev.Queued)
		}
	case net.EventClosed:
		if !c.dialed && !c.ready {
			p.forget(c) // an unauthenticated connection that says nothing is not worth a line
			return
		}
		p.fail(c, p.whyClosed(c, ev))
	}
}

// Next sets ev to the next event, or returns false if there is none.
func (p *Plane) Next(ev *Event) bool {
	for {
		if len(p.events) > 0 {
			*ev = p.events[0]
			p.events = slices.Delete(p.events, 0, 1)
			return true
		}
		c := p.reading
		if c == nil {
			return false
		}
		var packet msgtrans.Packet
		ok, fault := c.reader.next(&packet)
		switch {
		case fault != "":
			p.fail(c, fault)
		case !ok:
			p.reading = nil
		case p.onPacket(c, &packet):
			*ev = Event{Kind: EventMessage, Peer: c.peer, Data: packet.Payload}
			return true
		}
	}
}

// onPacket handles a packet. It returns true if that is a message.
func (p *Plane) onPacket(c *conn, packet *msgtrans.Packet) bool {
	if fault := faultOf(packet, c.received); fault != "" {
		p.fail(c, fault)
		return false
	}
	c.received = packet.ID
	switch {
	case !c.ready:
		p.onHandshake(c, packet)
	case route(packet.Ext[:routeBytes]) != c.from:
		p.fail(c, "a packet is of another cluster, sender or receiver")
	case packet.Biz == kindMessage:
		return true
	case packet.Biz != kindPing:
		p.fail(c, faultHeader)
	}
	return false
}

// EndTurn appends this turn's network requests to out. Their Data is valid
// until the next turn.
func (p *Plane) EndTurn(now clock.Instant, out []net.Request) []net.Request {
	assert(p.reading == nil, "Next was not called until it returned false")
	out = append(out, p.requests...)
	clear(p.requests)
	p.requests = p.requests[:0]
	for i := range p.links {
		for k := range p.links[i].queues {
			out = p.links[i].queues[k].flush(now, out)
		}
	}
	return out
}

// assert panics when an invariant is broken; what names it.
func assert(ok bool, what string) {
	if !ok {
		panic("peer: " + what)
	}
}
