package tcp

import "sync"

// A stranger is an accepted connection before its RequestAdmit (package net,
// invariant 9). Anyone who reaches the port can open as many as the system
// allows, send on all of them and leave. So strangers are bounded apart from
// the others:
//
//   - Their unpolled bytes have one budget for all of them (budget.go).
//   - Their events wait in a queue of their own. Each poll takes only a share
//     from it, so a flood of strangers does not delay the other connections.
//     The others leave strangers that share of each poll, so they do not starve
//     them either.
//   - An accept loop waits while too many strangers wait for the polling
//     goroutine (acceptGate). Connections that are not accepted wait in the
//     system's backlog, where they cost this process nothing.
//
// Only connections of PlaneClient are strangers here. Those with a Layer are
// bounded in number, too (layerstrangers.go).
//
// Invariants (inbox.mu guards flow and inbox):
//
//  1. The events of one connection are in one queue at a time. After
//     RequestAdmit they still go to the strangers' queue until that one holds
//     no event of the connection.
//  2. A stranger's reader holds a block only while memory for it is reserved.

const (
	// strangerShare is the divisor of the share that strangers get of a poll's
	// bytes: one in 4, while any of their events wait.
	strangerShare = 4
	// strangerPolls is how many polls it takes to hand out a full budget of
	// strangers' bytes. With strangerEventsMax, the number of their events in
	// one poll, it keeps the turns that follow short.
	strangerPolls     = 8
	strangerEventsMax = 256
	// acceptGateMax is how many strangers may wait for the polling goroutine
	// before no more are accepted.
	acceptGateMax = 256
)

// addStranger makes c, which is new, a stranger.
func (in *inbox) addStranger(c *conn) {
	in.mu.Lock()
	c.flow.stranger, c.flow.openedUnpolled = true, true
	in.gate.unpolled++
	in.mu.Unlock()
}

// openedSettled records that c's Opened was polled, or will never be posted.
// in.mu is held.
func (in *inbox) openedSettled(c *conn) {
	if c.flow.openedUnpolled {
		c.flow.openedUnpolled = false
		in.gate.unpolled--
		in.gate.signal()
	}
}

// admit makes c an ordinary connection.
func (n *Network) admit(c *conn) {
	n.layered.remove(c)
	in := &n.inbox
	in.mu.Lock()
	c.flow.stranger = false
	c.flow.mayRead.Signal() // its plane's budget may have room
	in.passTurnOn(c)
	in.mu.Unlock()
}

// acceptGate holds up the accept loops while more than acceptGateMax strangers
// wait for the polling goroutine. inbox.mu guards it.
type acceptGate struct {
	unpolled      int // strangers whose Opened is not polled yet
	blocked       int // strangers whose readers wait in awaitRoom
	opened        sync.Cond
	networkClosed bool
}

func (g *acceptGate) shut() bool { return g.unpolled+g.blocked > acceptGateMax && !g.networkClosed }

// signal wakes the accept loops if the gate is open. It is called after each
// change that may open it.
func (g *acceptGate) signal() {
	if !g.shut() {
		g.opened.Broadcast()
	}
}

// awaitAcceptGate blocks an accept loop until another stranger may be accepted.
func (in *inbox) awaitAcceptGate() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for in.gate.shut() {
		in.gate.opened.Wait()
	}
}

// releaseAcceptLoops opens the gate for good, because the network is closed.
// The accept loops then find their listeners closed.
func (in *inbox) releaseAcceptLoops() {
	in.mu.Lock()
	in.gate.networkClosed = true
	in.gate.signal()
	in.mu.Unlock()
}
