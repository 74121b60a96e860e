package peer

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
)

// arrive lets the next thing arrive at each end of a stream, in turns.
func (s *stream) arrive(sides ...int) {
	for _, side := range sides {
		s.step(side, 1<<30)
	}
}

// toIntroduction takes a stream to where the introduction of the node that
// dialed is under way: Opened twice, then Open and Challenge.
func (s *stream) toIntroduction() { s.arrive(1, 0, 1, 0) }

// Goal: a control connection whose introduction arrives after a newer one is up
// changes nothing.
func TestLateControl(t *testing.T) {
	n := cluster(2)
	n.hosts[0].turn(nil)
	old := n.streams[0]
	n.now = n.now.Add(clock.Second)
	old.toIntroduction()
	late := old.ways[1]
	old.ways[1] = nil
	n.now = n.now.Add(2 * clock.Second)
	n.hosts[0].turn(nil)
	expect(t, n.hosts[0].told(), "refused 2: it does not answer\n")
	old.ways[1] = nil // the reset is late, too
	n.wait(backoffMin)
	expect(t, n.hosts[1].told(), "up 1\n")

	old.ways[1] = late
	n.settle()
	if n.hosts[1].told() != "" || old.ends[1].open {
		t.Fatal("the late connection was taken")
	}
}

// Goal: a bulk connection of an earlier link does not become that of the
// present one.
func TestLateBulk(t *testing.T) {
	n := cluster(2)
	n.hosts[0].turn(nil)
	n.streams[0].record()
	old := n.streams[1]
	old.toIntroduction()
	late := old.ways[1]
	n.streams[0].push(0, item{kind: net.EventClosed, cause: net.CauseReset})
	n.streams[0].arrive(0)
	old.ways[1] = nil
	n.now = n.now.Add(backoffMin)
	n.hosts[0].turn(nil)
	n.streams[2].record()
	n.hosts[1].told()

	old.ways[1] = late
	n.wait(clock.Minute)
	expect(t, n.hosts[0].told(), "up 2\ndown 2: the connection broke\nup 2\n")
	expect(t, n.hosts[1].told(), "")
}

// Goal: of two processes with one id each has its own link. The messages of the
// one that was replaced do not arrive as those of the other.
func TestBulkOfAnotherProcess(t *testing.T) {
	n := cluster(2)
	n.hosts[0].onUp = func(id uint16) { n.hosts[0].plane.Send(id, true, []byte("old")) }
	n.hosts[1].onMsg = func(ev *Event) { t.Errorf("%q arrived", ev.Data) }
	n.hosts[0].turn(nil)
	n.streams[0].record()
	n.streams[0].push(1, item{kind: net.EventClosed, cause: net.CauseReset})
	n.streams[0].arrive(1)
	twin := n.host("elsewhere:1", New(config(1, 2, 7)))
	twin.turn(nil)
	twins := n.streams[len(n.streams)-1]
	twins.record()
	expect(t, n.hosts[1].told(), "up 1\ndown 1: the connection broke\nup 1\n")
	n.streams[1].record() // the first process does not know yet
	n.wait(0)
	expect(t, twin.told(), "up 2\n")
}

// Goal: a second bulk connection does not take the place of the first.
func TestSecondBulk(t *testing.T) {
	n, _, bulks := connected(t)
	p := n.hosts[0].plane
	p.dial(p.link(2), bulk)
	n.hosts[0].flush()
	n.streams[2].record()
	if n.streams[2].ends[1].open || !bulks.ends[1].open {
		t.Fatal("the second one was taken")
	}
}

// Goal: a link that was up for a while is opened again after 50 ms, however
// often that failed before. One that ends at once waits longer each time.
func TestBackoffBeginsAnew(t *testing.T) {
	n := cluster(2)
	n.hosts[1].addr = "nowhere"
	n.wait(5 * clock.Second)
	n.hosts[1].addr = "node2:1"
	n.wait(clock.Minute)
	h, l := n.hosts[0], n.hosts[0].plane.link(2)
	h.told()
	for _, want := range []clock.Duration{50, 100, 200, 400, 800, 1000, 1000} {
		h.turn(&net.Event{Kind: net.EventClosed, Cause: net.CauseReset, Plane: net.PlaneDialed, Conn: l.queues[control].conn.id})
		if got := l.dialAt.Sub(n.now); got != want*clock.Millisecond {
			t.Fatalf("%d ms instead of %d", got.Millis(), want)
		}
		n.wait(l.dialAt.Sub(n.now))
		expect(t, h.told(), "down 2: the connection broke\nup 2\n")
	}
}
