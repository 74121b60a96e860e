package peer

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
)

// A node may come back at an address that the others do not have in their
// tables. So each node announces its own entry in every introduction, where the
// proof covers it.
//
// The node with the higher id does not open links, so it would wait in vain.
// While a link is down it therefore dials too, but only to announce itself. The
// other node closes that connection and dials back.
//
// A node in Config.Peers is never dialed at a stored address. So a copy of a
// cluster with a table of its own stays apart from the original.

// announceEvery is how long a link is down before the node with the higher id
// announces itself, and the pause between its attempts. It is longer than
// backoffMax, so a peer that knows the address has dialed by then.
const announceEvery = backoffMax + 500*clock.Millisecond

// addresses is where a node listens, for peers and for clients. It is zero if
// the node announces nothing.
type addresses struct{ peer, client string }

// announcement returns what a node with the entry self announces.
func announcement(self Peer, nodes int) addresses {
	a := addresses{self.Addr, self.ClientAddr}
	size := packetBytes + idsAt + 2*nodes + len(a.append(nil)) + flagsBytes
	if size > unauthPacketBytes || max(len(a.peer), len(a.client)) > 255 {
		return addresses{}
	}
	return a
}

// append appends each address behind one byte with its length.
func (a addresses) append(b []byte) []byte {
	b = append(append(b, byte(len(a.peer))), a.peer...)
	return append(append(b, byte(len(a.client))), a.client...)
}

// decodeAddresses reads what follows the ids of an introduction. An address
// that is missing or cut off is empty.
func decodeAddresses(b []byte) (a addresses, rest []byte) {
	var texts [2]string
	for i := range texts {
		if len(b) == 0 || len(b) <= int(b[0]) {
			return addresses{peer: texts[0]}, nil
		}
		end := 1 + int(b[0])
		texts[i] = string(b[1:end])
		b = b[end:]
	}
	return addresses{texts[0], texts[1]}, b
}

// learn takes the addresses that the peer has announced on c.
func (l *link) learn(a addresses, c *conn) {
	known := l.announced.peer
	l.announced.peer = choose(a.peer, l.configured.peer, c.remote)
	// Clients may be on the peer's machine, though this node is not.
	l.announced.client = choose(a.client, l.configured.client, a.client)
	// An address at which this node has just reached the peer stays in use.
	if l.announced.peer != known && !c.dialed {
		l.addr = l.announced.peer
	}
}

// choose returns the announced address, or the configured one if the announced
// one cannot lead to the peer. A loopback address can only if the peer is on
// this machine. Where nothing is configured, seen tells that.
func choose(announced, configured, seen string) string {
	isLocal := membership.IsLoopback(cmp.Or(configured, seen))
	if !membership.IsUsable(announced) || membership.IsLoopback(announced) && !isLocal {
		return configured
	}
	return announced
}

// tryOtherAddress is called when a dial of failed has not led to the peer. The
// configured address is never given up: it may be a tunnel or a proxy, and the
// only way to the peer from here.
func (l *link) tryOtherAddress(failed string) {
	if failed == l.announced.peer {
		l.addr = cmp.Or(l.configured.peer, failed)
	} else {
		l.addr = cmp.Or(l.announced.peer, failed)
	}
}

// onAnnouncement takes the addresses of a peer with a higher id, which has
// proved itself and fits. It ends the connection.
func (p *Plane) onAnnouncement(l *link, c *conn, in *introduction) {
	if !l.up() {
		l.learn(in.addresses, c)
		if l.announced.peer == "" {
			p.refuse(c, fmt.Sprintf("it advertises %q, which does not lead to it from this machine", in.addresses.peer))
		}
		l.dialAt = min(l.dialAt, p.now)
	}
	p.introduce(c, dialsBack)
	p.close(c)
}
