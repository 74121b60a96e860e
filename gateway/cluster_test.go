//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/server"
)

const clusterSecret = "a secret of some length"

// startCluster starts three nodes. Their client_addr lead nowhere: the HTTP
// port must not need them.
func startCluster(t *testing.T, o server.Options, more map[string]string) []*node {
	secret := writeFile(t, clusterSecret)
	var addrs, peers []string
	for i := range 3 {
		addrs = append(addrs, testkit.FreeAddr(t))
		peers = append(peers, fmt.Sprintf(`{"id":%d,"addr":%q,"client_addr":%q}`, i+1, addrs[i], testkit.FreeAddr(t)))
	}
	var nodes []*node
	for i := range 3 {
		values := map[string]string{"node_id": fmt.Sprint(i + 1), "listen_peer": addrs[i], "cluster_secret_file": secret}
		values["peers"] = "[" + strings.Join(peers, ",") + "]"
		maps.Copy(values, more)
		nodes = append(nodes, startNode(t, o, values))
	}
	return nodes
}

// byRole returns the leader, and the two others.
func byRole(t *testing.T, nodes []*node) (leader *node, followers []*node) {
	eventually(t, "a leader", func() bool {
		leader, followers = nil, nil
		for _, n := range nodes {
			if rl := n.Relay(); rl.Leader() == rl.Self() {
				leader = n
			} else {
				followers = append(followers, n)
			}
		}
		return len(followers) == 2
	})
	return leader, followers
}

// kill ends a node without a handover.
func (n *node) kill() {
	n.Driver.Stop()
	n.Driver.Stop()
	n.stop()
}

// Goal: while the leader dies, no request to a follower fails, each message is
// stored once, a long poll goes on, and a receipt from before still counts. The
// nodes have users and TLS.
func TestLeaderChange(t *testing.T) {
	t.Parallel()
	cert, key, secure := certificate(t)
	nodes := startCluster(t, server.Options{}, map[string]string{
		"users_file": usersFile(t, user("u", allRights...)), "tls_cert_file": cert, "tls_key_file": key,
		"tls_peer_cert_file": cert, "tls_peer_key_file": key, "tls_peer_ca_file": cert,
	})
	at := func(n *node) caller { return caller{t: t, url: "https://" + n.HTTPAddr(), token: "u", http: secure} }
	at(nodes[2]).createQueue("q", nil) // it is held until there is a leader
	leader, followers := byRole(t, nodes)
	a, b := at(followers[0]), at(followers[1])
	a.createQueue("quiet", nil)
	b.post("quiet/messages", "leased")
	leased := at(leader).sqs("ReceiveMessage", "quiet", object{"VisibilityTimeout": 3600}).has("Messages.0.Body", "leased")

	var work sync.WaitGroup
	work.Go(func() { a.post("quiet/receive?wait=60s&lease=1h", "").has("items.#", "1", "items.0.value", "awaited") })
	b.awaitReceives("quiet", 1)

	// No request has an id: the port itself must not store a repeat.
	var sent, until atomic.Int64
	until.Store(1 << 62)
	for i := range 12 {
		work.Go(func() {
			for c := []caller{a, b}[i%2]; sent.Load() < until.Load(); {
				switch body := fmt.Sprint(sent.Add(1)); i % 3 {
				case 0:
					c.post("q/messages", body)
				case 1:
					c.sqs("SendMessage", "q", object{"MessageBody": body}).ok()
				default:
					c.post("q/batch", `{"value": `+body+`}`).has("failed", "0")
				}
			}
		})
	}
	eventually(t, "traffic", func() bool { return sent.Load() > 100 })
	leader.kill()
	until.Store(sent.Load() + 100)
	a.sqs("TagQueue", "q", object{"Tags": object{"during": "the election"}}).ok()
	b.post("quiet/messages", "awaited")
	work.Wait()

	b.sqs("DeleteMessage", "quiet", handle(leased)).ok()
	a.counts("quiet", "0", "1", "0")
	a.counts("q", fmt.Sprint(sent.Load()), "0", "0")
	seen := map[string]bool{}
	for len(seen) < int(sent.Load()) && !t.Failed() {
		got := b.post("q/receive?max=50&lease=1h", "")
		if got.get("items.#") == "0" {
			t.Fatalf("%d of %d messages are there", len(seen), sent.Load())
		}
		for i := 0; fmt.Sprint(i) != got.get("items.#"); i++ {
			seen[got.get(fmt.Sprintf("items.%d.value", i))] = true
		}
	}
}

// Goal: a node without a majority says so in each API's shape, after a wait.
func TestNoLeader(t *testing.T) {
	t.Parallel()
	n := startNode(t, server.Options{HTTPHold: 200 * time.Millisecond}, func() map[string]string {
		self := testkit.FreeAddr(t)
		return map[string]string{"listen_peer": self, "cluster_secret_file": writeFile(t, "a secret of some length"), "peers": fmt.Sprintf(
			`[{"id":1,"addr":%q,"client_addr":%q},{"id":2,"addr":%q,"client_addr":%q},{"id":3,"addr":%q,"client_addr":%q}]`,
			self, testkit.FreeAddr(t), testkit.FreeAddr(t), testkit.FreeAddr(t), testkit.FreeAddr(t), testkit.FreeAddr(t))}
	}())
	n.do("POST", "/v1/topics/q/messages", "x").refused(503, "QUORUM_LOST", "no leader")
	n.sqs("SendMessage", "q", object{"MessageBody": "x"}).fault("ServiceUnavailable", "")
}
