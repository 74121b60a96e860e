package core

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire"
)

// failer is a *testing.T or a *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// link is a connection between the core and the broker. It holds the bytes
// that are under way.
type link struct {
	id       net.ConnID
	addr     string
	session  *testnode.Session // nil until opened
	toBroker []byte            // to the broker
	toCore   []byte            // to the core
	closing  bool              // the core has closed it; what is under way to the broker still arrives
	dead     bool              // nothing arrives any more
	reported bool              // the core knows that it has ended
}

// world connects a core with a broker. A test may control every byte.
type world struct {
	t           failer
	core        *Core
	out         Effects
	now         clock.Instant
	broker      *testnode.Broker
	unreachable map[string]bool   // addresses that refuse connections
	silent      map[string]bool   // addresses at which nothing answers
	nodes       map[string]uint16 // the node at an address, if that is not node 1
	links       []*link
	dialed      []string // the addresses of all attempts

	outcomes     map[uint64][]Published
	events       []Event
	onEvent      func(Event)
	onDelivery   func(Delivery)
	settled      []Settled
	replacements int // how often the topic was replaced by another one of its name
}

func newWorld(t failer, opt Options) *world {
	if opt.Addrs == nil {
		opt.Addrs = []string{"a:1"}
	}
	w := &world{
		t: t, core: New(opt), broker: testnode.New(), now: 1,
		unreachable: map[string]bool{}, nodes: map[string]uint16{}, outcomes: map[uint64][]Published{},
	}
	w.turn()
	return w
}

// turn runs one turn and executes its effects.
func (w *world) turn(in ...Input) {
	w.t.Helper()
	w.broker.Advance(w.now)
	w.core.Turn(w.now, in, &w.out)
	out := w.out // the application may cause further turns
	requests, published := slices.Clone(out.Requests), slices.Clone(out.Published)
	deliveries, events := slices.Clone(out.Deliveries), slices.Clone(out.Events)
	w.settled = append(w.settled, out.Settled...)
	for _, r := range requests {
		w.submit(r)
	}
	for _, o := range published {
		w.outcomes[o.Ref] = append(w.outcomes[o.Ref], o)
		if len(w.outcomes[o.Ref]) > 1 {
			w.t.Fatalf("C1: publish %d has two outcomes: %+v", o.Ref, w.outcomes[o.Ref])
		}
	}
	w.events = append(w.events, events...)
	for _, e := range events {
		if w.onEvent != nil {
			w.onEvent(e)
		}
	}
	for _, d := range deliveries {
		if w.onDelivery != nil {
			w.onDelivery(d)
		}
	}
}

func (w *world) submit(r net.Request) {
	if r.Kind == net.RequestDial {
		w.links = append(w.links, &link{id: r.Conn, addr: r.Addr})
		if r.Conn&LookoutConn == 0 {
			w.dialed = append(w.dialed, r.Addr)
		}
		return
	}
	l := w.link(r.Conn)
	if l == nil || l.closing || l.dead {
		return
	}
	switch r.Kind {
	case net.RequestSend:
		l.toBroker = append(l.toBroker, r.Data...)
	case net.RequestClose, net.RequestAbort:
		l.closing = true
		l.toCore = nil
	}
}

func (w *world) link(id net.ConnID) *link {
	for _, l := range w.links {
		if l.id == id {
			return l
		}
	}
	return nil
}

// current returns the link that the core uses, or nil.
func (w *world) current() *link {
	for i := len(w.links) - 1; i >= 0; i-- {
		if l := w.links[i]; !l.closing && !l.reported {
			return l
		}
	}
	return nil
}

// open accepts a connection, or refuses it.
func (w *world) open(l *link) {
	if l.session != nil || l.dead || l.closing {
		return
	}
	if w.unreachable[l.addr] {
		l.dead, l.reported = true, true
		w.net(net.Event{Kind: net.EventClosed, Conn: l.id, Cause: net.CauseRefused})
		return
	}
	l.session = w.broker.Open()
	if id, ok := w.nodes[l.addr]; ok {
		l.session.NodeID = id
	}
	w.net(net.Event{Kind: net.EventOpened, Conn: l.id, Remote: l.addr})
}

func (w *world) net(e net.Event) { w.turn(Input{Kind: InputNet, Net: e}) }

// toBroker delivers up to n bytes to the broker.
func (w *world) toBroker(l *link, n int) bool {
	if l.session == nil || l.dead {
		return false
	}
	n = min(n, len(l.toBroker))
	data := l.toBroker[:n]
	l.toBroker = l.toBroker[n:]
	if n > 0 && !l.session.Closed {
		l.session.Feed(data)
	}
	for _, o := range w.links {
		if o.session != nil {
			o.toCore = append(o.toCore, o.session.Out...)
			o.session.Out = nil
		}
	}
	if l.closing && len(l.toBroker) == 0 {
		l.dead = true
		l.session.Drop()
	}
	return n > 0
}

// toCore delivers up to n bytes to the core.
func (w *world) toCore(l *link, n int) bool {
	if l.session == nil || l.reported || l.closing {
		return false
	}
	l.toCore = append(l.toCore, l.session.Out...)
	l.session.Out = nil
	n = min(n, len(l.toCore))
	if n > 0 {
		data := slices.Clone(l.toCore[:n])
		l.toCore = l.toCore[n:]
		w.net(net.Event{Kind: net.EventBytes, Conn: l.id, Data: data})
		for i := range data {
			data[i] = 0xDB // borrowed until the turn ended, not longer
		}
	}
	if len(l.toCore) == 0 && l.session.Closed && !l.reported && !l.closing {
		l.reported, l.dead = true, true
		w.net(net.Event{Kind: net.EventClosed, Conn: l.id, Cause: net.CauseEOF})
		return true
	}
	return n > 0
}

// cut breaks a link. The core notices at once. Of the bytes under way, the
// first keep still reach the broker later.
func (w *world) cut(l *link, keep int) {
	if l.dead || l.reported {
		return
	}
	l.toCore, l.reported = nil, true
	l.toBroker = l.toBroker[:min(keep, len(l.toBroker))]
	l.closing = true
	if l.session == nil {
		l.dead = true
	}
	w.net(net.Event{Kind: net.EventClosed, Conn: l.id, Cause: net.CauseReset})
}

// exchange delivers all bytes that are under way. It returns false if there
// were none.
func (w *world) exchange() bool {
	moved := false
	for i := 0; i < len(w.links); i++ {
		l := w.links[i]
		if l.session == nil && !l.dead && !l.closing && !w.silent[l.addr] {
			w.open(l)
			moved = true
		}
		moved = w.toBroker(l, 1<<30) || moved
		moved = w.toCore(l, 1<<30) || moved
	}
	w.links = slices.DeleteFunc(w.links, func(l *link) bool { return l.dead && (l.closing || l.reported) })
	return moved
}

// wait lets time pass until the core's deadline, but at most max.
func (w *world) wait(max clock.Duration) {
	to := min(w.out.Deadline, w.now.Add(max))
	if to > w.now {
		w.now = to
	}
	w.turn()
}

// steps exchanges the bytes that are under way, n times. Whenever there are
// none, it waits for at most pause.
func (w *world) steps(n int, pause clock.Duration) {
	for range n {
		if !w.exchange() {
			w.wait(pause)
		}
	}
}

// allSettled reports whether the group "g" has settled all its messages.
func (w *world) allSettled() bool { return w.broker.Settled("g") }

// until lets everything run undisturbed until done returns true, or fails.
func (w *world) until(what string, done func() bool) {
	w.t.Helper()
	for range 20000 {
		if done() {
			return
		}
		w.steps(1, 100*clock.Millisecond)
	}
	w.t.Fatalf("never came: %s; phase %d, events %v", what, w.core.conn.phase, w.events[max(0, len(w.events)-6):])
}

func (w *world) sawEvent(kind EventKind) bool { return w.findEvent(kind) != nil }

func (w *world) findEvent(kind EventKind) *Event {
	for i := range w.events {
		if w.events[i].Kind == kind {
			return &w.events[i]
		}
	}
	return nil
}

func (w *world) checkViolations() {
	w.t.Helper()
	if len(w.broker.Violations) > 0 {
		w.t.Fatalf("the client broke the protocol: %v", w.broker.Violations)
	}
}

// producer creates a producer and waits until it is ready.
func (w *world) producer(h Handle, topic string, opt *ProducerOptions) {
	w.t.Helper()
	w.turn(Input{Kind: InputProducer, Handle: h, Topic: topic, Producer: opt})
	w.until("producer ready", func() bool {
		return slices.ContainsFunc(w.events, func(e Event) bool { return e.Kind == EventProducerReady && e.Handle == h })
	})
}

func (w *world) publish(h Handle, ref uint64, partition uint16, key, value string) {
	w.turn(Input{Kind: InputPublish, Handle: h, Ref: ref, Partition: partition, Key: []byte(key), Value: []byte(value)})
}

func (w *world) outcome(ref uint64) Published {
	w.t.Helper()
	w.until(fmt.Sprintf("outcome of %d", ref), func() bool { return len(w.outcomes[ref]) > 0 })
	return w.outcomes[ref][0]
}

// refuseOnce refuses the next request with the given op.
func refuseOnce(op wire.Op, code wire.Code) func(wire.Op) (wire.Code, string) {
	done := false
	return func(o wire.Op) (wire.Code, string) {
		if done || o != op {
			return wire.CodeOK, ""
		}
		done = true
		return code, ""
	}
}

// refuseEverySecond refuses every second request with the given op, n times.
func refuseEverySecond(op wire.Op, code wire.Code, n int) func(wire.Op) (wire.Code, string) {
	seen := 0
	return func(o wire.Op) (wire.Code, string) {
		if o != op || n == 0 {
			return wire.CodeOK, ""
		}
		if seen++; seen%2 == 0 {
			return wire.CodeOK, ""
		}
		n--
		return code, ""
	}
}

var _ failer = (*testing.T)(nil)
