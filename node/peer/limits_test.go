package peer

import (
	"bytes"
	"math"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/testtime"
	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"github.com/mortarmq/mortarmq/net"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/wire/msgtrans"
)

// connected returns two nodes whose link is up, and the streams of the control
// and of the bulk connection.
func connected(t testing.TB) (n *fakeNet, controls, bulks *stream) {
	n = cluster(2)
	n.wait(0)
	if n.hosts[0].told()+n.hosts[1].told() != "up 2\nup 1\n" || len(n.streams) != 2 {
		t.Fatal("the nodes are not connected")
	}
	return n, n.streams[0], n.streams[1]
}

// Goal: a link ends within 5 s when nothing arrives any more, on either of its
// connections.
func TestSilence(t *testing.T) {
	for i := range 2 {
		n, controls, bulks := connected(t)
		n.wait(clock.Minute)
		for side := range 2 {
			[]*stream{controls, bulks}[i].ends[side].open = false
		}
		n.wait(silenceMax - pingInterval - 1)
		expect(t, n.hosts[0].told()+n.hosts[1].told(), "")
		n.wait(pingInterval + 1)
		expect(t, n.hosts[0].told(), "down 2: nothing came from it for 5 s\n")
	}
}

// Goal: a peer that takes nothing for 5 s is dropped, even if it sends. One
// that takes a little stays.
func TestPeerThatTakesNothing(t *testing.T) {
	n, controls, _ := connected(t)
	h := n.hosts[0]
	progress := net.Event{Kind: net.EventProgress, Conn: controls.ends[0].id, Plane: net.PlaneDialed, Queued: 1000}
	for range 10 {
		h.turn(&progress) // an unchanged number: the peer took something
		n.wait(silenceMax - 1)
	}
	expect(t, h.told(), "")
	if got := h.plane.Queued(2, false); got != 1000 {
		t.Fatalf("%d bytes are queued", got)
	}
	n.wait(1)
	expect(t, h.told(), "down 2: it took nothing for 5 s\n")
}

// Goal: a queue takes any message while it holds less than QueueBytes, and none
// after that. The other channel has a queue of its own.
func TestQueueIsBounded(t *testing.T) {
	n, controls, _ := connected(t)
	h := n.hosts[0]
	long := make([]byte, MessageBytes)
	long[MessageBytes-1] = 7
	received := 0
	n.hosts[1].onMsg = func(ev *Event) {
		if !bytes.Equal(ev.Data, long) {
			t.Error("the message is damaged")
		}
		received++
	}
	send := func(bulk, want bool) {
		t.Helper()
		if got := h.plane.Send(2, bulk, long[:100], long[100:]); got != want {
			t.Fatalf("Send: %v", got)
		}
	}
	send(false, true)
	send(false, false)
	send(true, true)
	if got := h.plane.Queued(2, true); got != packetBytes+MessageBytes {
		t.Fatalf("%d bytes are queued", got)
	}
	h.flush()
	for left := range 2 { // what the network has not written counts
		h.turn(&net.Event{Kind: net.EventProgress, Conn: controls.ends[0].id, Plane: net.PlaneDialed, Queued: QueueBytes - left})
		send(false, left == 1)
	}
	h.flush()
	n.wait(0)
	if received != 3 || h.plane.Queued(2, true) != 0 || h.plane.Queued(3, true) != 0 {
		t.Fatalf("%d messages arrived", received)
	}
	if h.plane.Send(1, false) || h.plane.Send(3, false) {
		t.Fatal("sent to a node that is not connected")
	}
}

// Goal: a packet of a peer that is wrong in any way ends the link with a
// reason.
func TestWrongPackets(t *testing.T) {
	good := newRoute([16]byte{}, 1, 2)
	for why, r := range map[string]struct {
		kind uint8
		id   msgtrans.MessageID
		route
		flip int
	}{
		"a packet is missing or came twice":                  {kindMessage, 4, good, 0},
		"the checksum of a packet is wrong":                  {kindMessage, 3, good, packetBytes},
		"a packet is of another cluster, sender or receiver": {kindMessage, 3, newRoute([16]byte{}, 3, 2), 0},
		faultHeader: {kindOpen, 3, good, 0},
		faultLong:   {kindMessage, 3, good, 10}, // in the length of the payload
	} {
		n, controls, _ := connected(t)
		data := appendPacket(nil, r.kind, r.id, &r.route, []byte("x"))
		if r.flip > 0 {
			data[r.flip] ^= 0x10
		}
		n.hosts[1].onMsg = func(ev *Event) { t.Errorf("%s: %q arrived", why, ev.Data) }
		controls.push(1, item{kind: net.EventBytes, data: data})
		n.settle()
		expect(t, n.hosts[1].told(), "down 1: "+why+"\n")
	}
}

// Goal: Heard tells of a long message before it has arrived.
func TestHeard(t *testing.T) {
	n, controls, _ := connected(t)
	n.hosts[0].plane.Send(2, false, make([]byte, 1000))
	n.now = n.now.Add(pingInterval / 2)
	n.hosts[0].flush()
	controls.step(1, 100)
	if at, ok := n.hosts[1].plane.Heard(1); !ok || at != n.now {
		t.Fatal(at, ok)
	}
	if _, ok := n.hosts[1].plane.Heard(3); ok {
		t.Fatal("heard of nobody")
	}
}

// Goal: message ids go on with 1 after the highest one.
func TestIDsWrap(t *testing.T) {
	n, controls, _ := connected(t)
	n.hosts[0].plane.links[0].queues[control].packets = math.MaxUint32 - 1
	n.hosts[1].plane.conns[controls.ends[1].id].received = math.MaxUint32 - 1
	got := 0
	n.hosts[1].onMsg = func(*Event) { got++ }
	for range 3 {
		n.hosts[0].plane.Send(2, false)
	}
	n.hosts[0].flush()
	n.settle()
	if got != 3 {
		t.Fatalf("%d messages", got)
	}
}

// Goal: the reader returns the same packets wherever the stream is cut, and
// holds at most twice what has arrived.
func TestReader(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var stream []byte
		sizes := rapid.SliceOfN(rapid.SampledFrom([]int{0, 1, 100, 5000, keptBytes}), 1, 5).Draw(t, "sizes")
		for i, size := range sizes {
			stream = appendPacket(stream, kindMessage, msgtrans.MessageID(i+1), &route{}, bytes.Repeat([]byte{byte(i)}, size))
		}
		r, got, arrived := reader{payloadMax: keptBytes}, 0, 0
		for len(stream) > 0 {
			n := min(len(stream), rapid.SampledFrom([]int{1, 16, 39, 41, 3000, 1 << 20}).Draw(t, "bytes"))
			r.input, stream, arrived = bytes.Clone(stream[:n]), stream[n:], arrived+n
			var p msgtrans.Packet
			for {
				ok, fault := r.next(&p)
				if fault != "" || cap(r.held) > max(2*arrived, msgtrans.HeaderBytes) {
					t.Fatalf("%q, %d bytes for %d", fault, cap(r.held), arrived)
				}
				if !ok {
					break
				}
				if p.ID != msgtrans.MessageID(got+1) || len(p.Payload) != sizes[got] || faultOf(&p, msgtrans.MessageID(got)) != "" {
					t.Fatalf("packet %d: id %d, %d bytes", got, p.ID, len(p.Payload))
				}
				got++
			}
		}
		if got != len(sizes) {
			t.Fatalf("%d of %d packets", got, len(sizes))
		}
	})
}

// Goal: in steady state a message allocates nothing, neither where it is sent
// nor where it arrives, whole or in pieces.
func TestMessagesAllocate(t *testing.T) {
	if fault.Enabled {
		t.Skip("asking for planted bugs allocates")
	}
	n, controls, _ := connected(t)
	from, to := n.hosts[0].plane, n.hosts[1].plane
	head, body := make([]byte, 20), make([]byte, 1024)
	var reqs []net.Request
	var ev Event
	round := func() {
		for range 64 {
			if !from.Send(2, false, head, body) {
				t.Fatal("refused")
			}
		}
		reqs = from.EndTurn(n.now, reqs[:0])
		data, got := reqs[0].Data, 0
		for _, part := range [][]byte{data[:30000], data[30000:30010], data[30010:]} {
			in := net.Event{Kind: net.EventBytes, Conn: controls.ends[1].id, Plane: net.PlanePeer, Data: part}
			to.OnEvent(n.now, &in)
			for to.Next(&ev) {
				got += len(ev.Data)
			}
			to.Tick(n.now)
			to.EndTurn(n.now, nil)
		}
		if got != 64*(len(head)+len(body)) {
			t.Fatalf("%d bytes arrived", got)
		}
	}
	round()
	if got := testing.AllocsPerRun(100, round); got != 0 {
		t.Errorf("%v allocations for 64 messages", got)
	}
}
