//go:build linux || darwin

package main

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// replace replaces a node by an empty one at other addresses, which only the
// new node knows.
func (c *testCluster) replace(i int, flags ...string) {
	c.wipe(i)
	c.moved[i] = newProxy(c.t, nil)
	c.start(i, flags...)
}

// lead moves the lead to a node.
func (c *hiddenCluster) lead(i int) {
	c.until("the handover", func() bool {
		leader, _, _ := c.roles()
		if leader == i {
			return true
		}
		_, err := c.adminAt(leader, "").TransferLeader(c.t.Context(), uint16(i+1))
		return err == nil // a stalled disk may outlast one
	})
}

// Goal: a node that comes back at another address joins, though only it is
// configured. While it leads the others relay to it and name its client_addr,
// also after they have restarted with their old configuration.
func TestNodeMoves(t *testing.T) {
	testtime.Slow(t, "it starts two clusters, and restarts their nodes")
	t.Parallel()
	for _, moved := range []int{0, 2} {
		t.Run(fmt.Sprint("node", moved+1), func(t *testing.T) {
			t.Parallel()
			c := &hiddenCluster{testCluster: newTestCluster(t, nil)}
			c.roles()
			c.replace(moved)
			for _, other := range []int{(moved + 1) % 3, (moved + 2) % 3} {
				for _, restarts := range []bool{false, true} {
					if restarts {
						c.end(syscall.SIGTERM, other)
					}
					c.lead(moved)
					c.roles()
					c.usesMovedNode(c.adminAt(other, ""), moved)
				}
			}
			c.end(syscall.SIGKILL, 0, 1, 2)
		})
	}
}

func (c *hiddenCluster) usesMovedNode(a *admin.Client, moved int) {
	_, err := a.Topics(c.t.Context())
	c.check(err)
	b, err := a.Broker(c.t.Context())
	if c.check(err); b.Peers[moved].ClientAddr != c.moved[moved].addr() {
		c.t.Errorf("node %d has the client_addr %s", b.NodeID, b.Peers[moved].ClientAddr)
	}
}

// Goal: a follower that has a link to its leader, but cannot relay to it, is
// neither ready nor healthy, and says why. It recovers by itself.
func TestFollowerCannotRelay(t *testing.T) {
	testtime.Slow(t, "it waits for probes")
	t.Parallel()
	c := &hiddenCluster{testCluster: newTestCluster(t, nil)}
	c.keepLeader()
	c.lead(0)
	c.links[2][0].target.Store(nil) // node 1 has dialed the link, which stays
	for _, path := range []string{"/readyz", "/healthz"} {
		c.until("503 for "+path, func() bool {
			status, body := c.get(2, path)
			return status == http.StatusServiceUnavailable && strings.Contains(body, "no_relay") && strings.Contains(body, "cannot relay to node 1 at")
		})
	}
	c.links[2][0].target.Store(&c.nodes[0].peer)
	c.roles()
	c.end(syscall.SIGKILL, 0, 1, 2)
}

// Goal: a follower whose HTTP port serves nothing for want of TLS between the
// nodes says so, and stays ready.
func TestFollowerWithoutPeerTLS(t *testing.T) {
	testtime.Slow(t, "it starts a cluster")
	t.Parallel()
	c := newHiddenCluster(t)
	c.useClientTLS()
	c.flags = append(c.flags, "--listen-http", "127.0.0.1:0")
	c.heal()
	c.until("a follower that says no_relay", func() bool {
		return slices.ContainsFunc([]int{1, 2}, func(i int) bool { // one of them may lead
			status, body := c.get(i, "/readyz")
			return status == http.StatusOK && strings.Contains(body, "no_relay") && strings.Contains(body, "tls_peer_cert_file")
		})
	})
	c.end(syscall.SIGKILL, 0, 1, 2)
}
