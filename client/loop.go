package client

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/tcp"
)

// inbox passes inputs from goroutines of the application to the loop. It wakes
// the loop once between two swaps, so a burst costs one wake-up and one turn.
type inbox struct {
	mu       sync.Mutex
	inputs   []core.Input
	woken    bool // since the last swap
	ended    bool
	wakeLoop func() // never blocks
}

// post adds an input. It returns false if the loop has ended and will not see
// it.
func (b *inbox) post(in *core.Input) bool { return b.postAll(*in) }

// postAll is post for inputs that one turn is to handle. So their requests
// leave in one write, and can share a commit.
func (b *inbox) postAll(inputs ...core.Input) bool { return b.add(true, inputs...) }

// add is postAll if wakes is set. Otherwise the caller must call flush or
// Client.sendPosted before it returns or waits.
func (b *inbox) add(wakes bool, inputs ...core.Input) bool {
	b.mu.Lock()
	if b.ended {
		b.mu.Unlock()
		return false
	}
	b.inputs = append(b.inputs, inputs...)
	first := wakes && !b.woken && len(b.inputs) > 0
	b.woken = b.woken || first
	b.mu.Unlock()
	if first {
		b.wakeLoop()
	}
	return true
}

// flush wakes the loop if it does not know of some inputs.
func (b *inbox) flush() { b.add(true) }

// swap returns the inputs, and uses the memory of spare for the next ones.
func (b *inbox) swap(spare []core.Input) []core.Input {
	b.mu.Lock()
	defer b.mu.Unlock()
	in := b.inputs
	b.inputs, b.woken = spare[:0], false
	return in
}

// end makes post refuse later inputs. It returns those that the loop has not
// seen.
func (b *inbox) end() []core.Input {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	in := b.inputs
	b.inputs = nil
	return in
}

// Network carries the bytes of a Client. See Options.Network.
type Network interface {
	net.Network
	// Close ends every connection and waits for the goroutines that serve them.
	Close() error
}

// brokerRunner is the Network of a client of the HTTP port, whose callers may
// do the work of the broker in their process.
type brokerRunner interface {
	// RunBrokerAfter calls send. If the broker is idle, it then runs the
	// broker's turns for what was sent, for a few milliseconds at most.
	RunBrokerAfter(send func())
}

// newNetwork returns the network of a Client. It calls wake when there is
// something to poll.
func newNetwork(wake func(), layer tcp.Layer) Network {
	return tcp.New(tcp.Options{Wake: wake, PeerLayer: layer})
}

const (
	// pollBytes is how many received bytes one turn handles.
	pollBytes = 1 << 20
	// inboxKeepMax is the number of inputs from which on the inbox's memory is
	// freed when it is mostly unused.
	inboxKeepMax = 1 << 10
)

// loopState is what one turn leaves for the next.
type loopState struct {
	out     core.Effects
	spare   []core.Input
	events  []net.Event // polled, and not handled yet
	timer   *time.Timer
	timerAt clock.Instant // when the timer fires, Never while it is not set
}

// loop drives the core until that has closed. It then keeps the token.
func (c *Client) loop() {
	defer close(c.done)
	s := &c.state
	s.timer, s.timerAt = time.NewTimer(time.Hour), clock.Never
	s.timer.Stop()
	defer s.timer.Stop()
	for !c.ended {
		c.turn()
		if c.token.Wait(s.timer.C) {
			s.timerAt = clock.Never
		}
	}
	for _, in := range c.inbox.end() { // the core refuses them
		c.core.Turn(c.clock.Read().Mono, []core.Input{in}, &s.out)
		c.deliver(&s.out)
	}
	_ = c.net.Close() // nothing is left that an error could be about
}

// turn passes what has happened to the core, and executes its effects. The
// caller holds the token. That is pending afterwards if the loop has more to
// do.
func (c *Client) turn() {
	if c.ended {
		return
	}
	s := &c.state
	c.token.ClearPending()
	if len(s.events) == 0 {
		s.events = c.net.Poll(s.events, pollBytes)
	}
	in := c.inbox.swap(s.spare)
	for i := range s.events {
		in = append(in, core.Input{Kind: core.InputNet, Net: s.events[i]})
	}
	c.refreshToken(s.events)
	if c.rejectsRetired.Load() {
		unexported.Of(c.core).RejectRetired()
	}
	now := c.clock.Read().Mono
	c.turnAt.Store(int64(now))
	c.core.Turn(now, in, &s.out)
	c.net.Submit(s.out.Requests)
	c.deliver(&s.out)

	clear(in)
	clear(s.events)
	s.spare = in
	if cap(in) > inboxKeepMax && len(in) < cap(in)/4 {
		s.spare = nil
	}
	// Poll also returns the memory that the last events borrowed. So a Client
	// that sleeps holds none.
	s.events = c.net.Poll(s.events[:0], pollBytes)
	if len(s.events) > 0 || c.ended {
		c.token.Notify()
	}
	// Most turns move the deadline. One needless turn after an early timer is
	// cheaper than resetting the timer every time.
	if s.out.Deadline < s.timerAt {
		s.timerAt = s.out.Deadline
		s.timer.Reset(time.Duration(s.timerAt.Sub(now)))
	}
}

// send posts inputs whose outcome the caller will wait for. It returns false if
// the loop has ended.
func (c *Client) send(inputs ...core.Input) bool {
	posted := c.inbox.add(false, inputs...)
	c.sendPosted()
	return posted
}

// sendPosted is inbox.flush for a caller that holds no lock, and will wait for
// an outcome. With a brokerRunner, the caller runs the turns itself if the loop
// is idle. So a lone request stays on its goroutine from start to end.
func (c *Client) sendPosted() {
	if c.broker == nil || !c.token.TryAcquire() {
		c.inbox.flush()
		return
	}
	defer crashOnPanic()
	c.broker.RunBrokerAfter(c.turn)
	if c.token.Pending() {
		c.turn()
	}
	// Only the loop goroutine takes note of a timer that has fired, and a turn
	// may have cleared the mark with which it asked for the token.
	if int64(c.state.timerAt) <= c.turnAt.Load() {
		c.token.Notify()
	}
	c.token.Release()
}

// crashOnPanic ends the process, as a panic in a loop's own goroutine does.
// Otherwise net/http would recover from a broken invariant, and leave the
// broker hanging with its token held.
func crashOnPanic() {
	v := recover()
	if v == nil {
		return
	}
	report := fmt.Sprintf("%v\n\n%s", v, debug.Stack())
	go func() { panic(report) }()
	select {}
}

// deliver passes a turn's effects to the producers and consumers.
func (c *Client) deliver(out *core.Effects) {
	// A caller who gets ErrTopicReplaced must see the new topic's partitions.
	for i := range out.Events {
		if e := &out.Events[i]; e.Kind == core.EventProducerMoved {
			c.deliverEvent(e)
		}
	}
	if len(out.Published) > 0 {
		c.deliverOutcomes(out.Published)
	}
	c.deliverSettled(out.Settled)
	for i := range out.Events {
		if e := &out.Events[i]; e.Kind != core.EventProducerMoved {
			c.deliverEvent(e)
		}
	}
	if len(out.Deliveries) > 0 {
		c.deliverMessages(out.Deliveries)
	}
	c.deliverShared(out)
	for _, o := range out.Called {
		c.deliverCalled(o)
	}
}

// deliverEvent passes an event to what it is about.
func (c *Client) deliverEvent(e *core.Event) {
	switch e.Kind {
	case core.EventConnected:
		c.warnOfBroker(e.Text, e.Warning)
		c.connectionChanged(e.Text, nil)
	case core.EventDisconnected:
		c.warnIfSkipped(e.Text, &e.Err)
		c.connectionChanged(e.Text, fromCore(&e.Err))
	case core.EventFailed:
		c.refused(&e.Err)
	case core.EventDeclared:
		c.mu.Lock()
		answer := c.declares[e.Ref]
		delete(c.declares, e.Ref)
		c.mu.Unlock()
		if answer != nil {
			answer <- *e
		}
	case core.EventProducerReady, core.EventProducerFailed, core.EventProducerMoved, core.EventProducerWaits:
		c.mu.Lock()
		p := c.producers[e.Handle]
		c.mu.Unlock()
		if p != nil {
			p.onEvent(e)
		}
	case core.EventClosed:
		c.ended = true
	default:
		if warning := e.Warning; warning != "" {
			c.connectionCallbacks.add(func() { slog.Warn(warning) })
		} else if r := c.runner(e.Handle); r != nil {
			r.onEvent(e)
		}
	}
}
