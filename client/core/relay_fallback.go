package core

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
)

// hintTimeout bounds the first attempt at an address that only a broker has
// named. From behind a load balancer or a port-forward it may lead nowhere.
const hintTimeout = clock.Second

// relayFallback finds a route to a leader whose advertised address, the hint
// that its followers give, is unreachable from this client.
//
// After a hint has failed, the client first tries each configured address once:
// one of them may be the leader's. Then a follower is asked to relay. If it
// does not, the hint gets another try. So no address starves the others, and
// only a client without a direct route uses a relay.
type relayFallback struct {
	unreachable string // the hint that has failed, or ""
	attempts    int    // at configured addresses since then
	onlyRoute   string // a hint to which there is no relay: it gets ConnectTimeout

	// Of the current attempt.
	relay   bool     // its CONNECT asks for a relay
	hinted  bool     // it follows a hint, and no node of the cluster has answered
	cluster [16]byte // of the node that gave the hint, or zero
}

// avoids reports whether a hint is not to be followed now.
func (d *relayFallback) avoids(addr string) bool { return addr != "" && addr == d.unreachable }

// onDial is called for each attempt. It returns how long that may take.
func (d *relayFallback) onDial(o *Options, addr string, hinted bool) clock.Duration {
	d.hinted = hinted && !d.relay
	if !hinted {
		d.attempts++
		d.cluster = [16]byte{}
	}
	if d.hinted && addr != d.onlyRoute && !slices.Contains(o.Addrs, addr) {
		return min(hintTimeout, o.ConnectTimeout)
	}
	return o.ConnectTimeout
}

// onFailure is called when the connection to addr has ended. If it had reached
// the leader, d is the zero value.
func (d *relayFallback) onFailure(addr string) {
	switch {
	case d.relay:
		*d = relayFallback{onlyRoute: d.onlyRoute}
	case d.hinted:
		d.avoid(addr)
	}
	d.hinted = false
}

// avoid stops following a hint until the configured addresses have been tried.
func (d *relayFallback) avoid(addr string) {
	if d.unreachable != addr {
		d.unreachable = addr
		d.attempts = 0
	}
}

// misled reports whether a hint has led to another cluster, as 127.0.0.1:7188
// may on a developer's machine.
func (d *relayFallback) misled(cluster [16]byte) bool {
	return d.hinted && d.cluster != [16]byte{} && d.cluster != cluster
}
