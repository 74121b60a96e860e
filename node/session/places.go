package session

import (
	"fmt"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/wire"
)

// places counts the connections and decides which ones there may be. No other
// part of the broker decides that: package net/tcp accepts what the process has
// descriptors for, and waits while it has none.
//
// A client that has authenticated has one of MaxConnections places until its
// connection is closed; it is never closed for others. Strangers share the free
// places, or StrangersMin if fewer are free. When one more stranger comes, the
// one that was opened first is closed with BACKPRESSURE.
//
// The order is that of opening, whatever a stranger sends: half a CONNECT,
// PINGs or a wrong token do not prolong its stay. So a peer that keeps opening
// connections mostly closes its own. A client is closed before its CONNECT
// arrives only if as many others are opened meanwhile as there are places for
// strangers. StrangersMin keeps that rare while the last places are taken.
//
// Invariants:
//
//  1. strangers has exactly the strangers that are not being closed, in the
//     order in which they were opened.
//  2. admitted is the number of the other connections that are no strangers, at
//     most MaxConnections.
//  3. There are at most strangersMax strangers in the list.
type places struct {
	admitted  int
	strangers strangerList
}

// strangersMax returns how many strangers there may be.
func (cs *connections) strangersMax() int {
	return max(cs.cfg.MaxConnections-cs.places.admitted, cs.cfg.StrangersMin)
}

// makeRoom makes room for one more stranger. It returns false if clients that
// have authenticated take all places.
func (cs *connections) makeRoom() bool {
	p := &cs.places
	if p.admitted >= cs.cfg.MaxConnections {
		return false
	}
	if fault.On("strangers_keep_places") {
		return p.admitted+p.strangers.count < cs.cfg.MaxConnections
	}
	for p.strangers.count >= cs.strangersMax() {
		cs.stats.Refused++
		p.strangers.oldest.turnAway()
	}
	return true
}

// admit gives a stranger whose CONNECT is right one of the places. It returns
// false if there is none.
func (cs *connections) admit(c *conn) bool {
	p := &cs.places
	if p.admitted >= cs.cfg.MaxConnections {
		cs.stats.Refused++
		return false
	}
	p.strangers.remove(c)
	c.stranger = false
	p.admitted++
	return true
}

// leave frees the place of a connection that has ended.
func (p *places) leave(c *conn) {
	if c.stranger {
		p.strangers.remove(c)
		return
	}
	p.admitted--
	assert(p.admitted >= 0, "places invariant 2: more clients leave than came")
}

// turnAway closes a stranger to make room. It gets BACKPRESSURE, also in place
// of the refusal that a wrong token is waiting for.
func (c *conn) turnAway() {
	assert(c.stranger, "places: a client that has authenticated is turned away")
	if c.state == connFailing {
		request{c, c.ring.tail - 1}.turnAway(TextTooMany)
		return
	}
	c.fail(wire.CodeBackpressure, wire.OpNone, TextTooMany)
}

// turnAway closes the connection with BACKPRESSURE instead of an answer to its
// CONNECT. The ERR names no request, because it is the connection that is
// refused.
func (r request) turnAway(text string) {
	a := r.answer()
	a.op = wire.OpNone
	a.flags |= flagClose
	r.c.stopReading()
	r.refuse(wire.CodeBackpressure, text)
}

// checkPlaces returns an error if there are more connections than there may be.
func (cs *connections) checkPlaces() error {
	admitted, strangers := 0, 0
	for i := range cs.slots.used {
		switch c := cs.slots.at(i); {
		case c.state == connFree:
		case !c.stranger:
			admitted++
		case c.state != connClosing:
			strangers++
		}
	}
	p := &cs.places
	if admitted != p.admitted || strangers != p.strangers.count {
		return fmt.Errorf("session: %d connections and %d before CONNECT, %d and %d were counted", admitted, strangers, p.admitted, p.strangers.count)
	}
	if admitted > cs.cfg.MaxConnections || strangers > cs.strangersMax() {
		return fmt.Errorf("session: %d connections and %d before CONNECT, %d and %d at most", admitted, strangers, cs.cfg.MaxConnections, cs.strangersMax())
	}
	return nil
}

// strangerList links strangers in the order in which they were opened.
type strangerList struct {
	oldest, newest *conn
	count          int
}

func (l *strangerList) push(c *conn) {
	c.older = l.newest
	if l.newest != nil {
		l.newest.newer = c
	} else {
		l.oldest = c
	}
	l.newest = c
	l.count++
}

// remove removes c if it is in the list.
func (l *strangerList) remove(c *conn) {
	if c.older == nil && l.oldest != c {
		return
	}
	if c.older != nil {
		c.older.newer = c.newer
	} else {
		l.oldest = c.newer
	}
	if c.newer != nil {
		c.newer.older = c.older
	} else {
		l.newest = c.older
	}
	c.older, c.newer = nil, nil
	l.count--
}
