package peer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// announcing returns the configuration of a node of three that announces addr.
func announcing(self uint16, addr string, process byte) Config {
	c := config(self, 3, process)
	c.Announce = true
	c.Peers[self-1] = Peer{ID: self, Addr: addr, ClientAddr: addr + "0"}
	return c
}

// lastUp returns the last EventUp of a peer as text, and forgets all events.
func (h *host) lastUp(peer uint16) (text string) {
	for _, ev := range h.events {
		if ev.Kind == EventUp && ev.Peer == peer {
			text = ev.Addr + " " + ev.ClientAddr
		}
	}
	h.events = nil
	return text
}

// Goal: whichever node moves, the others learn its addresses from it, and again
// when they restart with their old table.
func TestMove(t *testing.T) {
	for moved := range uint16(3) {
		n := cluster(3)
		n.hosts[moved].addr = "new:1"
		n.hosts[moved].plane = New(announcing(moved+1, "new:1", 0))
		for process := range byte(2) {
			others := []uint16{(moved + 1) % 3, (moved + 2) % 3}
			for _, i := range others {
				n.hosts[i].plane = New(config(i+1, 3, process))
			}
			n.wait(silenceMax + 2*announceEvery)
			for _, i := range others {
				expect(t, n.hosts[i].lastUp(moved+1), "new:1 new:10")
			}
		}
	}
}

// Goal: a node that is reached only through a tunnel stays reachable, although
// it announces an address that leads nowhere from here.
func TestConfiguredAddressStaysInUse(t *testing.T) {
	n := cluster(3)
	for process := range byte(3) {
		n.hosts[2].plane = New(announcing(3, "behind-the-tunnel:1", process))
		n.wait(silenceMax + 2*announceEvery)
		if l := n.hosts[0].plane.link(3); l.queues[bulk].conn == nil || l.instance != n.hosts[2].plane.instance {
			t.Fatalf("no link with process %d: %s", process, n.hosts[0].told())
		}
	}
}

// Goal: no address is learned from a node that lacks the secret, belongs to
// another cluster, or has the id of a node that is connected.
func TestAnnouncementRefused(t *testing.T) {
	for why, change := range map[string]func(*fakeNet, *Config) (cluster byte){
		"does not accept this node's address": func(_ *fakeNet, c *Config) byte { c.Secret = []byte("another"); return 1 },
		"it belongs to the cluster":           func(*fakeNet, *Config) byte { return 2 },
		"two running nodes have the id 3": func(n *fakeNet, _ *Config) byte {
			n.host("node3:1", New(config(3, 3, 9)))
			return 1
		},
	} {
		n := &fakeNet{now: 1}
		first := n.host("node1:1", New(config(1, 3, 0)))
		first.plane.SetIdentity([16]byte{1})
		c := announcing(3, "new:1", 0)
		cluster := change(n, &c)
		moved := n.host("new:1", New(c))
		moved.plane.SetIdentity([16]byte{cluster})
		n.wait(30 * clock.Second)
		if told := moved.told(); strings.Count(told, why) != 1 {
			t.Errorf("want %q once:\n%s", why, told)
		}
		expect(t, first.plane.link(3).announced.peer, "node3:1")
	}
}

// Goal: in a cluster that connects by itself, no node dials to announce itself.
func TestNoNeedlessAnnouncement(t *testing.T) {
	n := &fakeNet{now: 1}
	for id := range uint16(3) {
		addr := fmt.Sprintf("node%d:1", id+1)
		n.host(addr, New(announcing(id+1, addr, 0)))
	}
	n.wait(clock.Minute)
	if dials := n.hosts[2].plane.dials; dials != 0 {
		t.Errorf("node 3 has dialed %d times", dials)
	}
}

// Goal: an announced address is ignored if it cannot lead to the peer.
func TestChoose(t *testing.T) {
	for _, c := range []struct{ announced, configured, want string }{
		{"new:1", "old:1", "new:1"},
		{"[2001:db8::1]:1", "old:1", "[2001:db8::1]:1"},
		{"127.0.0.2:1", "127.0.0.1:1", "127.0.0.2:1"},
		{"localhost:1", "old:1", "old:1"},
		{"0.0.0.0:1", "old:1", "old:1"},
		{"[::]:1", "old:1", "old:1"},
		{":1", "old:1", "old:1"},
		{"new:0", "old:1", "old:1"},
		{"new\n:1", "old:1", "old:1"},
		{"", "old:1", "old:1"},
	} {
		expect(t, choose(c.announced, c.configured, ""), c.want)
	}
}

// Goal: the bytes of the addresses are fixed, and addresses that would make the
// introduction too long are left out.
func TestAddressBytes(t *testing.T) {
	const text = "\x03a:1\x04a:22"
	a := announcement(Peer{Addr: "a:1", ClientAddr: "a:22"}, 3)
	expect(t, string(a.append(nil)), text)
	whole, rest := decodeAddresses([]byte(text + "later"))
	cut, _ := decodeAddresses([]byte(text[:8]))
	if whole != a || string(rest) != "later" || cut != (addresses{peer: "a:1"}) {
		t.Error("they do not decode")
	}
	long := strings.Repeat("a", 250) + ":1"
	in := introduction{addresses: announcement(Peer{Addr: long, ClientAddr: long}, 3)}
	expect(t, string(in.append(nil)[idsAt:]), "")
}
