//go:build linux || darwin

package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testbroker"
	"github.com/mortarmq/mortarmq/node"
)

// startCluster starts three nodes in this process, and returns them and a
// broker that has the addresses of all. A node dials only higher ids, so the
// last one starts first. The client addresses in peers lead nowhere: clients
// find the leader by trying.
func startCluster(t *testing.T) (all *broker, nodes [3]*broker) {
	const nowhere = "127.0.0.1:1"
	peers := []node.Peer{{ID: 1}, {ID: 2}, {ID: 3}}
	for i := range peers {
		peers[i].Addr, peers[i].ClientAddr = nowhere, nowhere
	}
	all = &broker{t: t, env: map[string]string{}}
	for i := 2; i >= 0; i-- {
		id, o := peers[i].ID, testbroker.Options(t)
		o.ListenPeer, o.Node.Peers, o.Node.Secret = "127.0.0.1:0", slices.Clone(peers), []byte("secret")
		o.Node.NewClusterID, o.Node.Random = [16]byte{byte(id)}, [32]byte{byte(id)}
		o.Node.Session.NodeID, o.Node.Store.NodeID = id, id
		b, d := startNode(t, o)
		nodes[i], peers[i].Addr = b, d.PeerAddr()
		all.env["MORTARMQ_ADDR"] += b.addr + ","
		all.env["MORTARMQ_ADMIN"] += b.admin + ","
	}
	return all, nodes
}

// Goal: commands that know all three nodes find the leader, also when the first
// of their addresses is a follower's or is dead. A follower names the leader.
func TestClusterCommands(t *testing.T) {
	t.Parallel()
	all, nodes := startCluster(t)
	// A command is repeated, because a busy machine may cause an election.
	// So are the commands before it, which put the lead where it must be.
	expect := func(b *broker, line, want string, wantCode int, before ...string) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			for _, line := range before {
				all.run(line)
			}
			out, code := b.run(line)
			if code == wantCode && strings.Contains(out, want) {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("%s: exit %d: %s", line, code, out)
			}
		}
	}
	expect(all, "leader get", "healthy", exitOK)
	expect(all, "topics create orders", "\t1\n", exitOK)
	expect(all, "leader transfer --to x", "id of a node", exitUsage)
	expect(all, "leader transfer --to 1", "1\t", exitOK)
	expect(nodes[2], "dlq purge orders", "STALE_LEADER_EPOCH: this node does not lead: ask the admin port of node", exitRefused, "leader transfer --to 1")
	expect(all, "dlq purge orders", "0", exitOK)
	expect(all, "leader transfer --to 3", "3\t", exitOK)
	nodes[2].stop()
	expect(all, "topics list", "orders", exitOK)
	expect(all, "broker status --peers", "3\tunknown\tfalse\t", exitOK)
	expect(all, "bench --loads 1x1 --runs 1 --seconds 0.05", "1\t1\t", exitOK)
}
