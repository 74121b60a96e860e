package peer

import (
	"strings"

	"github.com/mortarmq/mortarmq/clock"
)

// A node may come back at an address that the others do not have in their
// tables. So each node announces its own entry in every introduction, where the
// proof covers it.
//
// The node with the higher id does not open links, so it would wait in vain.
// While a link is down it therefore dials too, but only to announce itself. The
// other node closes that connection and dials back.
//
// Nothing is stored. After a restart a node knows only its table, and is told
// again.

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
	size := packetBytes + idsAt + 2*nodes + len(a.append(nil))
	if size > unauthPacketBytes || max(len(a.peer), len(a.client)) > 255 {
		return addresses{}
	}
	return a
}

// append appends each address behind one byte with its length.
func (a addresses) append(b []byte) []byte {
	if a == (addresses{}) {
		return b
	}
	b = append(append(b, byte(len(a.peer))), a.peer...)
	return append(append(b, byte(len(a.client))), a.client...)
}

// decodeAddresses reads what follows the ids of an introduction. An address
// that is missing or cut off is empty.
func decodeAddresses(b []byte) addresses {
	var texts [2]string
	for i := range texts {
		if len(b) == 0 || len(b) <= int(b[0]) {
			break
		}
		end := 1 + int(b[0])
		texts[i] = string(b[1:end])
		b = b[end:]
	}
	return addresses{texts[0], texts[1]}
}

// learn takes the addresses that the peer has announced.
func (l *link) learn(a addresses, dialed bool) {
	known := l.announced.peer
	l.announced = addresses{choose(a.peer, l.configured.peer), choose(a.client, l.configured.client)}
	// An address at which this node has just reached the peer stays in use.
	if l.announced.peer != known && !dialed {
		l.addr = l.announced.peer
	}
}

// choose returns the announced address, or the configured one if the announced
// one cannot lead to the peer. A node never dials its own entry, so that entry
// may say 0.0.0.0 or localhost in a cluster that works.
func choose(announced, configured string) string {
	host := hostOf(announced)
	switch {
	case host == "" || host == "0.0.0.0" || host == "[::]" || strings.HasSuffix(announced, ":0"):
		return configured
	case isLoopback(host) && !isLoopback(hostOf(configured)):
		return configured
	case strings.ContainsFunc(announced, func(r rune) bool { return r <= ' ' || r > '~' }):
		return configured // it goes into logs and answers
	}
	return announced
}

func hostOf(addr string) string { return addr[:max(0, strings.LastIndexByte(addr, ':'))] }

func isLoopback(host string) bool {
	return host == "localhost" || host == "[::1]" || strings.HasPrefix(host, "127.")
}

// tryOtherAddress is called when a dial of failed has not led to the peer. The
// configured address is never given up: it may be a tunnel or a proxy, and the
// only way to the peer from here.
func (l *link) tryOtherAddress(failed string) {
	if failed == l.announced.peer {
		l.addr = l.configured.peer
	} else {
		l.addr = l.announced.peer
	}
}

// onAnnouncement takes the addresses of a peer with a higher id, which has
// proved itself and fits. It ends the connection.
func (p *Plane) onAnnouncement(l *link, c *conn, in *introduction) {
	if !l.up() {
		l.learn(in.addresses, false)
		l.dialAt = min(l.dialAt, p.now)
	}
	p.introduce(c, dialsBack)
	p.close(c)
}
