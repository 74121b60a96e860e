package peer

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
	"pgregory.net/rapid"
)

// world is a cluster with the naive model of its links.
//
// A node's life numbers its ups. Each message names the sender, its up and its
// place among the messages of that up and channel. So a receiver can tell what
// may come next: between its own Up and Down only messages of one up of the
// sender, newer than all before it, each exactly in its place.
type world struct {
	*rapid.T
	*fakeNet
	nodes []*modelNode
	ups   int // of all nodes
}

type modelNode struct {
	*host
	process byte
	peers   map[uint16]*modelLink
}

type modelLink struct {
	up       bool
	ownUp    int           // its number, or 0
	sent     [channels]int // since Up
	fromUp   int           // the sender's up whose messages arrive, or 0
	got      [channels]int // since Up
	latestUp int           // the newest fromUp before this Up
}

func newWorld(t *rapid.T, count int) *world {
	w := &world{T: t, fakeNet: &fakeNet{now: 1}}
	for id := 1; id <= count; id++ {
		m := &modelNode{host: w.host(fmt.Sprintf("node%d:1", id), nil)}
		w.nodes = append(w.nodes, m)
	}
	for _, m := range w.nodes {
		w.start(m)
	}
	return w
}

// start starts the process of a node, or a new one.
func (w *world) start(m *modelNode) {
	self := uint16(slices.Index(w.nodes, m) + 1)
	m.process++
	c := config(self, len(w.nodes), m.process)
	c.Peers[self-1].Addr = m.addr
	c.Announce = m.addr != fmt.Sprintf("node%d:1", self) || rapid.Bool().Draw(w.T, "announces")
	m.plane = New(c)
	m.peers = map[uint16]*modelLink{}
	for id := range w.nodes {
		m.peers[uint16(id+1)] = &modelLink{}
	}
	m.onMsg = func(ev *Event) { w.received(m, ev) }
	m.onUp = func(id uint16) { w.sendSome(m, id) }
}

// content returns what a message must hold.
func content(from uint16, up int, ch channel, n int) []byte {
	head := fmt.Appendf(nil, "%d %d %d %d ", from, up, ch, n)
	return append(head, bytes.Repeat([]byte{byte(n)}, n*37%200)...)
}

func (w *world) received(m *modelNode, ev *Event) {
	w.follow(m)
	l := m.peers[ev.Peer]
	var from uint16
	var up, n int
	var ch channel
	if _, err := fmt.Sscanf(string(ev.Data), "%d %d %d %d ", &from, &up, &ch, &n); err != nil {
		w.Fatalf("%q: %v", ev.Data, err)
	}
	switch {
	case !bytes.Equal(ev.Data, content(from, up, ch, n)) || from != ev.Peer:
		w.Fatalf("an invented message from %d: %q", ev.Peer, ev.Data)
	case !l.up:
		w.Fatalf("a message without a link: %q", ev.Data)
	case l.fromUp == 0 && up <= l.latestUp, l.fromUp != 0 && up != l.fromUp:
		w.Fatalf("a message of another link than %d (before: %d): %q", l.fromUp, l.latestUp, ev.Data)
	case n != l.got[ch]:
		w.Fatalf("message %d of channel %d instead of %d", n, ch, l.got[ch])
	}
	l.fromUp, l.got[ch] = up, n+1
}

// follow reads the events that the plane has reported.
func (w *world) follow(m *modelNode) {
	for _, ev := range m.events {
		l := m.peers[ev.Peer]
		switch ev.Kind {
		case EventUp:
			if l.up {
				w.Fatalf("node %d is up twice", ev.Peer)
			}
			w.ups++
			*l = modelLink{up: true, ownUp: w.ups, latestUp: max(l.latestUp, l.fromUp)}
		case EventDown:
			if !l.up {
				w.Fatalf("node %d is down twice", ev.Peer)
			}
			l.up = false
		}
	}
	m.events = nil
}

// sendSome sends up to three messages on each channel.
func (w *world) sendSome(m *modelNode, to uint16) {
	w.follow(m)
	l := m.peers[to]
	for ch := range channels {
		for range rapid.IntRange(0, 3).Draw(w.T, "messages") {
			data := content(m.plane.cfg.Self, l.ownUp, ch, l.sent[ch])
			cut := rapid.IntRange(0, len(data)).Draw(w.T, "cut")
			if ok := m.plane.Send(to, ch == bulk, data[:cut], data[cut:]); ok != l.up {
				w.Fatalf("Send to %d: %v, the link is up: %v", to, ok, l.up)
			} else if ok {
				l.sent[ch]++
			}
		}
	}
}

func (w *world) checkAll() {
	for _, m := range w.nodes {
		w.follow(m)
		if err := m.plane.checkInvariants(); err != "" {
			w.Fatal(err)
		}
	}
}

// checkInvariants returns what is wrong with the plane between two turns.
func (p *Plane) checkInvariants() string {
	want := len(p.unauth)
	for i := range p.links {
		l := &p.links[i]
		for _, q := range l.queues {
			if q.conn != nil {
				want++
				if p.conns[q.conn.id] != q.conn || !q.conn.ready {
					return "a queue has a connection that is closed or not ready"
				}
			}
		}
		if l.dialing != nil {
			want++
			if !l.dials && !l.announces || l.dialing.channel == bulk != l.up() {
				return "link invariant 2"
			}
		}
		if l.queues[bulk].conn != nil && !l.up() {
			return "link invariant 1"
		}
	}
	if want != len(p.conns) || len(p.unauth) > unauthMax {
		return fmt.Sprintf("plane invariant 1: %d connections instead of %d", len(p.conns), want)
	}
	if !slices.IsSortedFunc(p.unauth, func(a, b *conn) int { return int(a.order) - int(b.order) }) {
		return "plane invariant 2"
	}
	return ""
}

// stream draws a stream on which something is under way, or any.
func (w *world) stream() *stream {
	busy := slices.DeleteFunc(slices.Clone(w.streams), func(s *stream) bool { return len(s.ways[0])+len(s.ways[1]) == 0 })
	if len(busy) == 0 {
		w.Skip("nothing is under way")
	}
	return rapid.SampledFrom(busy).Draw(w.T, "stream")
}

// restart ends the process of a node and starts a new one. The other ends may
// never learn of it.
func (w *world) restart(m *modelNode) {
	for _, s := range w.streams {
		for side, e := range s.ends {
			if e != nil && e.host == m.host && e.open {
				e.open = false
				if rapid.Bool().Draw(w.T, "noticed") {
					s.push(1-side, item{kind: net.EventClosed, cause: net.CauseReset})
				}
			}
		}
	}
	w.start(m)
}

// Goal: whatever the network does, the messages between two planes arrive in
// order, none is doubled or invented, and none of an older link arrives after a
// newer one is up. Once the network works again, all are connected, even if one
// has moved.
func TestRandomNetwork(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.IntRange(2, 3).Draw(t, "nodes"))
		mover := rapid.SampledFrom(w.nodes).Draw(t, "mover")
		arrive := func(t *rapid.T) {
			s := w.stream()
			side := rapid.IntRange(0, 1).Draw(t, "side")
			if len(s.ways[side]) == 0 {
				side = 1 - side
			}
			s.step(side, rapid.SampledFrom([]int{1, 15, 16, 40, 100, 1000, 1 << 20}).Draw(t, "bytes"))
		}
		settle := func(*rapid.T) { w.settle() }
		t.Repeat(map[string]func(*rapid.T){
			"":        func(*rapid.T) { w.checkAll() },
			"arrive":  arrive,
			"arrive2": arrive,
			"arrive3": arrive,
			"settle":  settle,
			"send": func(t *rapid.T) {
				m := rapid.SampledFrom(w.nodes).Draw(t, "from")
				to := rapid.IntRange(1, len(w.nodes)).Draw(t, "to")
				w.sendSome(m, uint16(to))
				m.flush()
			},
			"time": func(t *rapid.T) {
				w.now = w.now.Add(clock.Duration(rapid.SampledFrom([]int{1, 50, 1000, 3000, 5000}).Draw(t, "ms")) * clock.Millisecond)
				for _, m := range w.nodes {
					m.turn(nil)
				}
			},
			"identity": func(t *rapid.T) {
				m := rapid.SampledFrom(w.nodes).Draw(t, "node")
				m.plane.SetIdentity([16]byte{1})
				m.turn(nil)
			},
			"reset": func(t *rapid.T) {
				s := w.stream()
				for side := range 2 {
					s.ways[side] = s.ways[side][:rapid.IntRange(0, len(s.ways[side])).Draw(t, "left")]
					s.push(side, item{kind: net.EventClosed, cause: net.CauseReset})
				}
			},
			"restart": func(t *rapid.T) { w.restart(rapid.SampledFrom(w.nodes).Draw(t, "node")) },
			"move": func(*rapid.T) {
				// Two nodes that move with the old table cannot find each
				// other.
				mover.addr = fmt.Sprintf("moved%d:1", mover.process)
				w.restart(mover)
			},
		})
		w.wait(20 * clock.Second)
		w.checkAll()
		for _, m := range w.nodes {
			for id, l := range m.peers {
				if id != m.plane.cfg.Self && (!l.up || m.plane.link(id).queues[bulk].conn == nil) {
					t.Fatalf("node %d is not connected with %d", m.plane.cfg.Self, id)
				}
			}
		}
	})
}
