package peer

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
)

// fakeNet connects planes. Nothing arrives by itself: a test says which
// direction of which stream goes on, and by how many bytes.
type fakeNet struct {
	now      clock.Instant
	hosts    []*host
	streams  []*stream
	accepted net.ConnID
}

// host is a node with its plane, or an address at which a test answers itself.
type host struct {
	net    *fakeNet
	addr   string
	plane  *Plane
	events []Event // that the plane reported, without messages
	onMsg  func(*Event)
	onUp   func(uint16)
	reqs   []net.Request
	raw    []byte // what arrived here, if there is no plane
}

// stream is a connection. ways[0] leads to the end that was dialed.
type stream struct {
	ends [2]*end // 0 dialed, 1 accepted
	ways [2][]item
}

type end struct {
	host *host
	id   net.ConnID
	open bool
}

// item is something on its way to an end.
type item struct {
	kind  net.EventKind
	cause net.Cause
	data  []byte
}

func (n *fakeNet) host(addr string, p *Plane) *host {
	h := &host{net: n, addr: addr, plane: p, onMsg: func(*Event) {}, onUp: func(uint16) {}}
	n.hosts = append(n.hosts, h)
	return h
}

// turn gives the plane an event, or none, and carries out what it asks for.
func (h *host) turn(ev *net.Event) {
	if h.plane == nil {
		if ev != nil {
			h.raw = append(h.raw, ev.Data...)
		}
		return
	}
	if ev != nil {
		h.plane.OnEvent(h.net.now, ev)
		h.drain()
		for i := range ev.Data {
			ev.Data[i] = 0xEE // it was borrowed
		}
	}
	h.plane.Tick(h.net.now)
	h.drain()
	h.flush()
}

func (h *host) flush() {
	h.reqs = h.plane.EndTurn(h.net.now, h.reqs[:0])
	for i := range h.reqs {
		h.submit(&h.reqs[i])
	}
}

func (h *host) drain() {
	var ev Event
	for h.plane.Next(&ev) {
		if ev.Kind == EventMessage {
			h.onMsg(&ev)
			continue
		}
		h.events = append(h.events, ev)
		if ev.Kind == EventUp {
			h.onUp(ev.Peer)
		}
	}
}

func (h *host) submit(r *net.Request) {
	if r.Kind == net.RequestDial {
		h.dial(r.Conn, r.Addr)
		return
	}
	for _, s := range h.net.streams {
		for side, e := range s.ends {
			if e == nil || e.host != h || e.id != r.Conn || !e.open {
				continue
			}
			switch r.Kind {
			case net.RequestSend:
				s.push(1-side, item{kind: net.EventBytes, data: append([]byte(nil), r.Data...)})
			case net.RequestAbort:
				e.open = false
				s.push(1-side, item{kind: net.EventClosed, cause: net.CauseReset})
			case net.RequestClose:
				e.open = false
				s.push(1-side, item{kind: net.EventClosed, cause: net.CauseEOF})
			}
		}
	}
}

// dial begins a stream. An address without a host refuses.
func (h *host) dial(id net.ConnID, addr string) *stream {
	s := &stream{}
	s.ends[0] = &end{host: h, id: id, open: true}
	h.net.streams = append(h.net.streams, s)
	for _, to := range h.net.hosts {
		if to.addr == addr {
			s.ends[1] = &end{host: to}
			s.push(1, item{kind: net.EventOpened})
			return s
		}
	}
	s.push(0, item{kind: net.EventClosed, cause: net.CauseRefused})
	return s
}

// push sends something to an end. Bytes join those before them.
func (s *stream) push(side int, it item) {
	w := s.ways[side]
	if last := len(w) - 1; it.kind == net.EventBytes && last >= 0 && w[last].kind == net.EventBytes {
		w[last].data = append(w[last].data, it.data...)
		return
	}
	s.ways[side] = append(w, it)
}

// step lets at most n bytes, or one event, arrive at an end.
func (s *stream) step(side, n int) bool {
	w := s.ways[side]
	if len(w) == 0 {
		return false
	}
	it, e := w[0], s.ends[side]
	if it.kind == net.EventBytes && n < len(it.data) {
		w[0].data = it.data[n:]
		it.data = append([]byte(nil), it.data[:n]...)
	} else {
		s.ways[side] = w[1:]
	}
	if e == nil {
		return true // nobody listens at the address
	}
	ev := net.Event{Kind: it.kind, Cause: it.cause, Data: it.data, Plane: net.PlaneDialed, Remote: "remote"}
	if side == 1 {
		ev.Plane = net.PlanePeer
		if it.kind == net.EventOpened {
			e.host.net.accepted++
			e.id, e.open = net.FirstAccepted+e.host.net.accepted, true
			s.push(0, item{kind: net.EventOpened})
		}
	}
	ev.Conn = e.id
	if e.open {
		e.open = it.kind != net.EventClosed
		e.host.turn(&ev)
	}
	return true
}

// settle lets everything arrive.
func (n *fakeNet) settle() {
	for moved := true; moved; {
		moved = false
		for i := 0; i < len(n.streams); i++ {
			for side := range 2 {
				for n.streams[i].step(side, 1<<30) {
					moved = true
				}
			}
		}
	}
}

// wait lets time pass, and everything arrive.
func (n *fakeNet) wait(d clock.Duration) {
	for until := n.now.Add(d); ; {
		n.settle()
		at := clock.Never
		for _, h := range n.hosts {
			if h.plane != nil {
				at = min(at, h.plane.NextDeadline())
			}
		}
		if at > until {
			n.now = until
			return
		}
		n.now = max(n.now, at)
		for _, h := range n.hosts {
			h.turn(nil)
		}
	}
}

// config returns the configuration of a node among the nodes 1 to count.
func config(self uint16, count int, process byte) Config {
	c := Config{Self: self, Secret: []byte("a secret of the cluster"), Version: 3}
	c.Random[0], c.Random[1] = process, byte(self)
	for id := 1; id <= count; id++ {
		c.Peers = append(c.Peers, Peer{ID: uint16(id), Addr: fmt.Sprintf("node%d:1", id)})
	}
	return c
}

// cluster returns hosts 0 to count-1 with the nodes 1 to count.
func cluster(count int) *fakeNet {
	n := &fakeNet{now: 1}
	for id := 1; id <= count; id++ {
		n.host(fmt.Sprintf("node%d:1", id), New(config(uint16(id), count, 0)))
	}
	return n
}
