//go:build linux || darwin

package driver

import "github.com/mortarmq/mortarmq/internal/unexported"

// driverAccess lets package server reach the methods of driverInternals.
type driverAccess = unexported.Access[driverInternals]

type driverInternals struct{ d *Driver }

// RunAfter calls send, which writes to a pipe, and runs the node's turns for
// those bytes as a guest. The caller must not be locked to its thread.
func (x driverInternals) RunAfter(send func()) {
	// With the token held first, the pipe does not wake the loop goroutine.
	isGuest := x.d.token.TryAcquire()
	send()
	if isGuest {
		x.d.loop.runAsGuest()
	}
}

// runFromReader is tcp.Options.Arrived. It runs the turns for the bytes that a
// reader has just put into the network's inbox. The reader always continues,
// because a stalled disk does not block it.
func (d *Driver) runFromReader(func()) bool {
	if d.token.TryAcquire() {
		d.loop.runAsGuest()
	} else {
		d.token.Notify()
	}
	return true
}

// runAsGuest runs one turn, and a second turn if the first one's journal write
// completed inline: that is the one that answers. It then releases the token,
// which the caller has acquired. The loop goroutine does the rest.
func (l *loop) runAsGuest() {
	if l.diskDue || l.out.Exit != nil {
		// A guest before this one left work, and the loop goroutine is about
		// to wake for it. That work comes before another turn.
		l.releaseFromGuest()
		return
	}
	l.gather()
	l.turn()
	l.submit(l.out.Disk)
	if l.inline.completed() && l.out.Exit == nil {
		l.gather()
		l.turn()
		l.diskDue = len(l.out.Disk) > 0
	}
	l.releaseFromGuest()
}

// releaseFromGuest frees the token, and wakes the loop goroutine if it is
// needed.
func (l *loop) releaseFromGuest() {
	if l.isNeeded() {
		l.token.Notify()
	}
	l.token.Release()
}

// isNeeded reports whether there is work for the loop goroutine: disk requests
// to submit, the exit, a second Stop to obey, a deadline that has passed, or a
// timer that has fired, which only that goroutine receives and sets again.
// Otherwise the timer is set for the node's deadline.
func (l *loop) isNeeded() bool {
	return l.diskDue || l.out.Exit != nil || l.stop.Load() > 1 || l.timerAt <= l.now || !l.setTimer()
}
