//go:build linux || darwin

package driver

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/clock/osclock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
)

// Goal: wait returns for a notify, also for one that came before, and for a
// deadline that has passed or is reached. It does not set the timer again for a
// later deadline.
func TestWait(t *testing.T) {
	d := &Driver{clock: osclock.New(), token: newLoopToken()}
	l := newLoop(d)
	l.out.Deadline = clock.Never
	d.token.notify()
	d.token.notify()
	l.wait() // both need one turn
	d.token.clearPending()
	go d.token.notify()
	l.wait()
	d.token.clearPending()

	l.out.Deadline = d.clock.Read().Mono
	l.wait()
	if l.timerAt != clock.Never {
		t.Error("the timer was set for a deadline that had passed")
	}
	soon := d.clock.Read().Mono.Add(clock.Hour)
	l.out.Deadline = soon
	d.token.notify()
	l.wait()
	d.token.clearPending()
	if l.timerAt != clock.Never {
		t.Error("the timer was set while something was pending")
	}
	for _, later := range []clock.Instant{soon, clock.Never, soon.Add(1), soon} {
		l.out.Deadline = later
		if !l.setTimer() || l.timerAt != soon {
			t.Errorf("with the deadline %d the timer is set for %d, want %d", later, l.timerAt, soon)
		}
	}
	d.token.clearPending()
	l.out.Deadline = d.clock.Read().Mono.Add(clock.Millisecond)
	l.wait()
	if d.clock.Read().Mono < l.out.Deadline || l.timerAt != clock.Never {
		t.Errorf("wait returned before the deadline, the timer is set for %d", l.timerAt)
	}
}

// Goal: the loop keeps no buffer of a turn that was longer than the next ones.
func TestLongTurnLeavesNoBuffer(t *testing.T) {
	l, buf := newLoop(openDriver(t, t.TempDir())), []byte{1}
	in := []node.Input{99: {Disk: disk.Completion{Buf: buf}}}
	done, reads := []disk.Completion{99: {Buf: buf}}, []disk.Request{99: {Buf: buf}}
	events, sends := []net.Event{99: {Data: buf}}, []net.Request{99: {Data: buf}}
	l.in, l.completions, l.events, l.out.Disk, l.out.Net = in, done, events, reads, sends
	l.gather()
	l.turn()
	for i, kept := range [][]byte{in[99].Disk.Buf, done[99].Buf, reads[99].Buf, events[99].Data, sends[99].Data} {
		if kept != nil {
			t.Errorf("buffer %d is kept", i)
		}
	}
}
