//go:build linux || darwin || windows

package driver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/rarelog"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/query/inspect"
)

// loop is the state of one Run. It belongs to the holder of the loopToken.
type loop struct {
	*Driver
	ended   chan error // gets the result of Run
	timer   *time.Timer
	timerAt clock.Instant  // when the timer fires, Never while it is not set
	now     clock.Instant  // the time of the last turn
	busy    clock.Duration // the total duration of all turns since the node became ready
	inline  inlineWrites
	watch   watchdog
	routes  node.Routes       // the routes that were last passed to the relay
	linked  []membership.Node // the linked nodes that were last passed to the relay

	wrongTokens rarelog.Warning

	// The inputs and effects of a turn. Their memory is reused.
	in          []node.Input
	events      []net.Event
	completions []disk.Completion
	out         node.Effects

	diskDue    bool   // out.Disk is not submitted yet
	readerRest func() // while a connection's reader runs turns: resumes reading that connection
	stopSent   bool   // the node has received InputStop
	ready      bool   // the node has begun to serve
}

func newLoop(d *Driver) *loop {
	l := &loop{Driver: d, ended: make(chan error, 1), timer: time.NewTimer(time.Hour), timerAt: clock.Never}
	l.timer.Stop()
	l.watch.takeOver = func() { d.tasks.Go(l.takeOver) }
	return l
}

// start runs the first turn, which begins recovery, and then the loop.
func (l *loop) start() {
	l.turn()
	if l.peers != nil {
		l.peers.Accept()
	}
	if l.submit(l.out.Disk) {
		l.run()
	}
}

// run runs turns until the node exits, or until another goroutine has taken
// over. The caller is the loop goroutine and holds the token.
func (l *loop) run() {
	for {
		if l.diskDue {
			l.diskDue = false
			if !l.submit(l.out.Disk) {
				return
			}
		}
		if exit := l.out.Exit; exit != nil {
			var err error
			if exit.Failed {
				err = errors.New(exit.Reason)
			}
			l.ended <- err
			return
		}
		if !l.inline.completed() {
			if l.wait(); l.diskDue || l.out.Exit != nil {
				continue // a reader ran a turn meanwhile, and left its disk requests or the exit to this goroutine
			}
		}
		if l.stop.Load() > 1 {
			l.ended <- nil
			return
		}
		l.gather()
		l.turn()
		l.diskDue = true
	}
}

// takeOver runs in a new goroutine, and inherits the loopToken from a goroutine
// that is blocked on the disk. If the blocked one is the loop goroutine,
// takeOver replaces it. If it is a connection's reader, the loop goroutine is
// still waiting, so takeOver frees the token and continues to read the
// connection.
func (l *loop) takeOver() {
	l.inline.abandon()
	if read := l.readerRest; read != nil {
		l.readerRest = nil
		l.releaseFromReader()
		read()
		return
	}
	l.run()
}

// wait blocks until an event arrives or the node's deadline is reached.
func (l *loop) wait() {
	if !l.token.pending() && l.setTimer() && l.token.wait(l.timer.C) {
		l.timerAt = clock.Never
	}
}

// setTimer sets the timer for the node's deadline, and returns false if that
// has passed. A timer that fires too early is left alone. Many deadlines, such
// as an idle timeout, move with each turn, and one needless wake-up is cheaper
// than resetting the timer every time.
func (l *loop) setTimer() bool {
	if l.out.Deadline >= l.timerAt {
		return true
	}
	d := l.out.Deadline.Sub(l.clock.Read().Mono)
	if d <= 0 {
		return false
	}
	l.timer.Reset(time.Duration(d))
	l.timerAt = l.out.Deadline
	return true
}

// gather collects the pending events as the inputs of the next turn. Disk
// completions come first, because they free resources that the network events
// may need. Every source is polled each time, because a source calls notify
// only when it was empty before.
func (l *loop) gather() {
	l.token.clearPending() // before anything is polled, see loopToken
	// Old elements beyond the new length would keep their buffers alive.
	clear(l.in)
	clear(l.completions)
	clear(l.events)
	l.in = l.in[:0]
	l.completions = append(l.disk.Poll(l.completions[:0]), l.inline.takeCompletions()...)
	for i := range l.completions {
		l.in = append(l.in, node.Input{Kind: node.InputDisk, Disk: l.completions[i]})
	}
	l.events = l.net.Poll(l.events[:0], turnBytesMax)
	if l.pipes != nil {
		l.events = l.pipes.Poll(l.events, pipeBytesMax)
	}
	if l.users.Load() != nil { // checked after the poll, so new users apply to every request sent after SetUsers
		l.in = append(l.in, node.Input{Kind: node.InputUsers, Users: l.users.Swap(nil)})
	}
	for i := range l.events {
		l.in = append(l.in, node.Input{Kind: node.InputNet, Net: l.events[i]})
	}
	l.in = l.queries.take(l.in)
	l.in = l.calls.take(l.in, l.token.notify)
	if !l.stopSent && l.stop.Load() > 0 {
		l.stopSent = true
		l.refuseClients()
		l.in = append(l.in, node.Input{Kind: node.InputStop})
	}
}

// turn runs one turn of the node and executes its effects, except for the disk
// requests, which the caller submits.
func (l *loop) turn() {
	l.out.Reset()
	now := l.clock.Read()
	l.now = now.Mono
	l.node.Turn(now, l.in, &l.out)
	for _, r := range l.out.Logs {
		l.log.Log(context.Background(), slog.Level(r.Level), r.Text)
	}
	for _, a := range l.out.Audits {
		l.logAudit(a)
	}
	l.nodeStatus.Update(l.node.NodeStatus())
	l.updateRoutes() // before a client or an operator hears of a new leader
	if len(l.out.Net) > 0 {
		l.net.Submit(l.out.Net)
		if l.pipes != nil { // each network ignores the connections of the other
			l.pipes.Submit(l.out.Net)
		}
	}
	for i := range l.out.Answers {
		if stats, ok := l.out.Answers[i].Answer.(*inspect.Stats); ok {
			stats.Busy = l.busy
		}
		l.queries.answer(&l.out.Answers[i])
	}
	for _, call := range l.out.Calls {
		l.calls.execute(call, l.token.notify)
	}
	if l.ready {
		// An inline journal write does not count as busy time. Otherwise a
		// single publisher that waits for each response would make a node with
		// spare capacity look busy.
		l.busy += l.clock.Read().Mono.Sub(now.Mono)
	} else if l.node.Ready() {
		l.ready = true
		close(l.serving)
		if !l.stopSent && l.listener != nil {
			l.listener.Accept()
		}
		c := l.disk.Counters()
		l.log.Info("ready", "seconds", time.Since(l.opened).Seconds(), "read_bytes", c.ReadBytes, "written_bytes", c.WriteBytes)
	}
}
