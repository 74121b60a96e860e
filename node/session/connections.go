package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// connections holds all connections, and what EndTurn has to do for them.
//
// Invariants:
//
//  1. byID has exactly the connections that are not free.
//  2. A connection is in toFlush, toResume or toPull while its flag says so.
//     One that closed since is still listed, without the flag.
//  3. strangerBytes is the sum over the connections before CONNECT.
type connections struct {
	*env
	places places
	users  users
	audits audits

	slots  slab[conn]
	byID   map[net.ConnID]*conn
	timers deadlines // by conn.index

	toFlush  []*conn   // something is to be sent, closed or paused
	toResume connQueue // frames that were held back may be read
	toPull   connQueue // the waiting PULL may find something

	turnedAway []net.ConnID // new connections while all places are taken
	shutOut    []net.ConnID // new connections of a node that stops

	strangerBytes int   // what connections before CONNECT hold (stranger.go)
	input         input // what the others hold
	queueBytes    int   // the sum of conn.queueBytes
	servedBytes   int   // MSG frames of this turn
	scarcePeak    int   // the longest output behind a MSG that was sent while scarce, for Bounds
	unread        unread
	buffers       buffers

	epochs              uint32 // that have ended
	updateAt, updateEnd uint32 // the slots that are left to update (everyconn.go)

	identified bool // OnIdentity was called
	cluster    [16]byte
}

// open accepts a new connection or turns it away: with BACKPRESSURE while
// clients that have authenticated take all places; without a word when the node
// stops, for which there is no code that closes.
func (cs *connections) open(id net.ConnID, remote string) {
	switch {
	case cs.stopping:
		cs.stats.Refused++
		cs.shutOut = append(cs.shutOut, id)
		return
	case !cs.makeRoom():
		cs.stats.Refused++
		cs.countRefusal(wire.CodeBackpressure)
		cs.turnedAway = append(cs.turnedAway, id)
		return
	}
	assert(cs.byID[id] == nil, "connections invariant 1: a connection is opened twice")
	i, c := cs.slots.take()
	assert(c.state == connFree, "connections invariant 1: a slot is used twice")
	*c = conn{
		conns: cs, index: i, gen: c.gen + 1, id: id, remote: remote, state: connOpened, stranger: true,
		openedAt: cs.now, frameAt: cs.now, byteAt: cs.now,
		leaderLost: cs.leader.lost, epochs: cs.epochs,
		reader: wire.FrameReader{MaxLen: wire.MaxFrameLenBeforeConnect, FromClient: true},
	}
	if fault.On("stranger_stays_late") {
		c.openedAt = c.openedAt.Add(3 * clock.Second)
	}
	cs.byID[id] = c
	cs.places.strangers.push(c)
	c.checkBy(cs.now.Add(authTimeout))
}

// remove forgets a connection that has ended.
func (cs *connections) remove(c *conn) {
	assert(cs.byID[c.id] == c, "connections invariant 1: a connection is removed twice")
	delete(cs.byID, c.id)
	cs.places.leave(c)
	c.setUser(nil)
	c.dropInput()
	c.dropUnread()
	cs.queueBytes -= c.queueBytes
	cs.strangerBytes -= c.strangerBytes
	assert(cs.strangerBytes >= 0, "connections invariant 3")
	cs.timers.remove(c.index)
	cs.stats.Unanswered -= c.ring.len()
	if c.pulls != nil {
		cs.stats.WaitingPulls -= c.pulls.n
	}
	cs.buffers.put(c.out)
	i, gen := c.index, c.gen
	*c = conn{gen: gen}
	cs.slots.release(i)
}

// waiting returns the request that ref names, if it is still undecided.
func (cs *connections) waiting(ref Ref) (request, bool) {
	if ref.Kind != refRequest || ref.Slot >= cs.slots.used {
		return request{}, false
	}
	c := cs.slots.at(ref.Slot)
	if c.gen != ref.Gen || c.state == connFree || c.state == connClosing || !c.ring.holds(ref.Arg) || c.ring.at(ref.Arg).kind != answerNone {
		return request{}, false
	}
	return request{c, ref.Arg}, true
}

// refusalText returns the usual text of a code.
func (cs *connections) refusalText(code wire.Code) string {
	if code == wire.CodeMetadataReadOnly && !cs.cfg.Quorum {
		return cs.readOnlyText()
	}
	info, _ := code.Info()
	return info.Advice
}
