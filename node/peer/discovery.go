package peer

import "slices"

// Beside the nodes in Config.Peers, a plane has links to the members that its
// owner names, and to guests. A guest is a node that has proved itself without
// being expected, or that a probe has found. It is not dialed for long, because
// it may never come back.

// linkKind says why a plane has a link.
type linkKind uint8

const (
	toGuest linkKind = iota
	toMember
	toConfigured
)

// guestKept is how long a guest is dialed after its last sign of life.
const guestKept = 2 * openTimeout

// SetMembers names the nodes to keep links to. Their addresses are used only
// for nodes that Config.Peers lacks. recorded says that this node's log has a
// membership: from then on it accepts any node of its cluster.
func (p *Plane) SetMembers(members []Peer, recorded bool) {
	p.recorded = p.recorded || recorded
	for i := range p.links {
		if l := &p.links[i]; l.kind == toMember {
			l.kind = toGuest
		}
	}
	for _, m := range members {
		l := p.link(m.ID)
		if l == nil {
			l = p.addLink(m)
		}
		if l.kind == toGuest {
			l.kind = toMember
			l.configured = addresses{m.Addr, m.ClientAddr}
		}
	}
}

// addLink adds a link to a guest, which is dialed at once. Pointers to other
// links are invalid afterwards.
func (p *Plane) addLink(to Peer) *link {
	l := newLink(to, p.cfg.Self < to.ID)
	l.announces = !l.dials && p.own != addresses{}
	if l.dials || l.announces {
		l.dialAt = p.now
	}
	p.links = append(p.links, l)
	return &p.links[len(p.links)-1]
}

// linkForGuest returns the link to a node that has shown itself, and adds one
// if needed. It returns nil if there are too many.
func (p *Plane) linkForGuest(id uint16) *link {
	l := p.link(id)
	if l == nil && id != 0 && len(p.links) < PeersMax {
		l = p.addLink(Peer{ID: id})
	}
	if l != nil {
		l.seenAt = p.now
	}
	return l
}

// dropGuests forgets the guests that are gone, and those whose room the members
// need.
func (p *Plane) dropGuests() {
	for i := len(p.links) - 1; i >= 0; i-- {
		l := &p.links[i]
		if l.kind != toGuest {
			continue
		}
		crowded := len(p.links) > PeersMax
		if crowded {
			p.Drop(l.id, "too many nodes are connected that are no members")
		}
		idle := !l.up() && l.dialing == nil
		if idle && (crowded || p.now >= l.seenAt.Add(guestKept)) {
			p.links = slices.Delete(p.links, i, i+1)
		}
	}
}

// Probe asks which node listens at an address, unless it is asking already.
// EventFound has the answer, and the plane then opens a link to that node.
func (p *Plane) Probe(addr string) {
	if slices.ContainsFunc(p.probes, func(c *conn) bool { return c.remote == addr }) {
		return
	}
	p.probes = append(p.probes, p.dialAddress(addr))
}

// isProbe reports whether c was dialed without knowing whom it would reach.
func (c *conn) isProbe() bool { return c.dialed && c.peer == 0 }

// onFound ends a probe. The id is only a claim: the handshake of the link
// proves it.
func (p *Plane) onFound(c *conn, id uint16) {
	p.close(c)
	if id == p.cfg.Self {
		return // nodes may share one list of addresses
	}
	p.events = append(p.events, Event{Kind: EventFound, Peer: id, Addr: c.remote})
	if l := p.linkForGuest(id); l != nil && l.kind != toConfigured && !l.up() {
		l.addr, l.announced.peer = c.remote, c.remote
	}
}
