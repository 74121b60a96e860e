package peer

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/wire/msgtrans"
)

// outsider opens a connection to a host from outside, and sends bytes.
func (n *fakeNet) outsider(to *host, data []byte) *stream {
	s := (&host{net: n, addr: "stranger"}).dial(1, to.addr)
	s.push(1, item{kind: net.EventBytes, data: data})
	return s
}

// received returns what an unauthenticated connection has got.
func (s *stream) received() []byte { return s.ends[0].host.raw }

// closed reports whether the node has closed an unauthenticated connection's
// connection.
func (s *stream) closed() bool { return !s.ends[1].open && s.ends[1].id != 0 }

func payload(kind uint8, id int, from, to uint16, parts ...[]byte) []byte {
	r := newRoute([16]byte{}, from, to)
	return appendPacket(nil, kind, msgtrans.MessageID(id), &r, parts...)
}

// Goal: what a node said in an earlier connection is worth nothing in a later
// one, and neither are its own words.
func TestReplay(t *testing.T) {
	n := cluster(2)
	n.hosts[0].turn(nil)
	packets, sides := n.streams[0].record()
	var said []byte // by node 1
	for i, b := range packets {
		if sides[i] == 1 {
			said = append(said, b...)
		}
	}
	n.hosts[1].told()
	s := n.outsider(n.hosts[1], said)
	n.settle()
	expect(t, n.hosts[1].told(), "refused 1: it does not know the secret of this cluster\n")
	if !s.closed() || len(s.received()) != packetBytes+proofBytes {
		t.Fatalf("closed: %v, the stranger got %d bytes", s.closed(), len(s.received()))
	}
}

// Goal: an end that only returns what it gets cannot prove itself.
func TestReflection(t *testing.T) {
	n := &fakeNet{now: 1}
	n.host("node1:1", New(config(1, 2, 0)))
	mirror := n.host("node2:1", nil)
	n.hosts[0].turn(nil)
	s := n.streams[0]
	n.settle()
	s.push(0, item{kind: net.EventBytes, data: payload(kindChallenge, 1, 2, 1, mirror.raw[packetBytes:][:proofBytes])})
	mirror.raw = nil
	n.settle()
	s.push(0, item{kind: net.EventBytes, data: payload(kindIntroduction, 2, 2, 1, mirror.raw[packetBytes:])})
	n.settle()
	expect(t, n.hosts[0].told(), "refused 2: it does not know the secret of this cluster\n")
}

// Goal: garbage closes an unauthenticated connection, at every step.
func TestGarbage(t *testing.T) {
	open := payload(kindOpen, 1, 1, 2, make([]byte, proofBytes+1))
	long := payload(kindOpen, 1, 1, 2, make([]byte, unauthPacketBytes))
	damaged := append([]byte(nil), open...)
	damaged[packetBytes]++
	for name, c := range map[string]struct {
		data []byte
		why  string
	}{
		"http":         {[]byte("GET / HTTP/1.1\r\n"), faultHeader},
		"too long":     {long[:20], faultLong},
		"damaged":      {damaged, "the checksum of a packet is wrong"},
		"short":        {payload(kindOpen, 1, 1, 2, make([]byte, proofBytes)), faultHeader},
		"channel":      {payload(kindOpen, 1, 1, 2, make([]byte, proofBytes), []byte{2}), faultHeader},
		"message":      {payload(kindMessage, 1, 1, 2, []byte("hello")), faultHeader},
		"twice":        {slices.Concat(open, open), "a packet is missing or came twice"},
		"short proof":  {slices.Concat(open, payload(kindIntroduction, 2, 1, 2, make([]byte, idsAt-1))), faultHeader},
		"missing ids":  {slices.Concat(open, payload(kindIntroduction, 2, 1, 2, make([]byte, countAt), []byte{1}, make([]byte, 17))), faultHeader},
		"other sender": {slices.Concat(open, payload(kindIntroduction, 2, 3, 2, make([]byte, idsAt))), faultHeader},
		"no proof":     {slices.Concat(open, payload(kindIntroduction, 2, 1, 2, make([]byte, idsAt))), "it does not know the secret of this cluster"},
		"silence":      {nil, "it did not introduce itself in time"},
		"half":         {open[:30], "it did not introduce itself in time"},
	} {
		n := &fakeNet{now: 1}
		h := n.host("node2:1", New(config(2, 2, 0)))
		s := n.outsider(h, c.data)
		n.wait(openTimeout)
		if got := h.told(); !s.closed() || !strings.HasSuffix(got, ": "+c.why+"\n") || strings.Count(got, "\n") != 1 {
			t.Errorf("%s: closed: %v, %s", name, s.closed(), got)
		}
		if len(h.plane.conns) != 0 {
			t.Errorf("%s: it is still there", name)
		}
	}
}

// Goal: a thousand unauthenticated connections at a time, and a thousand more
// each second, take at most 256 places and one line of the log in 10 s. A peer
// comes in all the same, and stays.
func TestThousandUnauthenticated(t *testing.T) {
	n := cluster(2)
	h := n.hosts[1]
	flood := func(count int) {
		for i := range count {
			n.outsider(h, payload(kindOpen, 1, 1, 2, make([]byte, proofBytes+1))[:i%packetBytes])
		}
	}
	flood(1000)
	n.settle()
	if got := len(h.plane.unauth); got != unauthMax {
		t.Fatalf("%d strangers", got)
	}
	n.hosts[0].turn(nil)
	for range 100 { // 10 of them arrive in each step of the peer's handshake
		flood(10)
		for _, s := range n.streams {
			s.step(1, 1<<30)
			s.step(0, 1<<30)
		}
	}
	expect(t, n.hosts[0].told(), "up 2\n")
	for range 20 {
		flood(1000)
		n.wait(clock.Second)
		n.streams = slices.DeleteFunc(n.streams, func(s *stream) bool { return s.ends[0].host.plane == nil })
	}
	if got := h.told(); strings.Count(got, "refused") > 3 || strings.Count(got, "up 1") != 1 || strings.Contains(got, "down") {
		t.Fatal(got)
	}
	if err := h.plane.checkInvariants(); err != "" {
		t.Fatal(err)
	}
}

// Goal: whatever an unauthenticated connection sends, the plane keeps its
// invariants and connects with nobody.
func FuzzUnauthenticated(f *testing.F) {
	open := payload(kindOpen, 1, 1, 2, make([]byte, proofBytes+1))
	f.Add(open, 10)
	f.Add(append(open, payload(kindIntroduction, 2, 1, 2, make([]byte, idsAt+4))...), 100)
	f.Fuzz(func(t *testing.T, data []byte, cut int) {
		n := &fakeNet{now: 1}
		h := n.host("node2:1", New(config(2, 2, 0)))
		s := n.outsider(h, data)
		s.arrive(1)
		for s.step(1, max(cut, 1)) {
		}
		if err := h.plane.checkInvariants(); err != "" || strings.Contains(h.told(), "up") {
			t.Fatal("connected, or: " + err)
		}
	})
}
