//go:build linux || darwin

package main

import (
	"flag"
	"fmt"
	stdnet "net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/wire/api"
)

var standbyDir = flag.String("standby.dir", "", "where the standby keeps its data, so that it does not share the voters' disk")

const (
	standbyID   = 4
	machinesMax = 10
)

// twoSites is one or three voters, and a standby.
type twoSites struct {
	backupTest
	files  *testCluster // for its directory, its waits and its logs
	voters []int
	nodes  [machinesMax + 1]siteNode // by id
	flags  []string                  // of every node
}

type siteNode struct {
	*process
	dir                  string
	peerAddr, clientAddr string
	remoteAddr           string // leads from the other site to peerAddr
}

// newTwoSites starts no node. Without a link, the sites connect directly.
func newTwoSites(t *testing.T, voters int, link *longLink) *twoSites {
	s := &twoSites{backupTest: backupTest{T: t}, files: newTestCluster(t, nil), voters: []int{1, 2, 3}[:voters]}
	s.flags = []string{"--cluster-secret-file", s.files.write("secret", []byte(s.files.dir)), "--storage-reserve", "0", "--disk-timeout-ms", "60000"}
	for id := 1; id <= machinesMax; id++ {
		n := siteNode{dir: s.files.dataDir(id - 1), peerAddr: testkit.FreeAddr(t), clientAddr: testkit.FreeAddr(t)}
		n.remoteAddr = n.peerAddr
		if link != nil {
			n.remoteAddr = link.forward(t, n.peerAddr)
		}
		s.nodes[id] = n
	}
	if *standbyDir != "" {
		dir, err := os.MkdirTemp(*standbyDir, "standby")
		s.check(err)
		t.Cleanup(func() { os.RemoveAll(dir) })
		s.nodes[standbyID].dir = filepath.Join(dir, "data")
	}
	return s
}

// alone returns the command line of a node without peers and join.
func (s *twoSites) alone(id int, flags ...string) []string {
	n := &s.nodes[id]
	return slices.Concat(s.flags, []string{
		"--node-id", fmt.Sprint(id), "--data-dir", n.dir, "--listen-peer", n.peerAddr, "--listen-client", n.clientAddr, "--listen-admin", "127.0.0.1:0",
	}, flags)
}

// joining returns the command line of a node that joins another one.
func (s *twoSites) joining(id, other int, flags ...string) []string {
	n := &s.nodes[id]
	return append(s.alone(id, "--join", s.nodes[other].remoteAddr, "--advertise", n.remoteAddr+"/"+n.clientAddr), flags...)
}

// member returns the usual command line of a node.
func (s *twoSites) member(id int, flags ...string) []string {
	if len(s.voters) > 1 {
		flags = append([]string{"--peers", s.peers(id)}, flags...)
	}
	switch {
	case id == standbyID:
		return s.joining(id, 1, flags...)
	case len(s.voters) == 1:
		return s.joining(id, standbyID, flags...)
	}
	return s.alone(id, flags...)
}

// peers returns the three founders as the node self reaches them.
func (s *twoSites) peers(self int) string {
	var peers []string
	for id := 1; id <= 3; id++ {
		n := &s.nodes[id]
		addr := n.peerAddr
		switch {
		case self == standbyID:
			addr = n.remoteAddr
		case self == id && n.remoteAddr != n.peerAddr:
			addr = "127.0.0.1:0" // an announced address would lead around the link
		}
		peers = append(peers, addr+"/"+n.clientAddr)
	}
	return strings.Join(peers, ",")
}

func (s *twoSites) start(id int, args []string) {
	s.Helper()
	s.nodes[id].process = start(s.T, args...)
	s.files.lives = append(s.files.lives, s.nodes[id].process)
}

// run starts a node, and waits until it is ready.
func (s *twoSites) run(id int, args []string) {
	s.Helper()
	s.start(id, args)
	s.awaitReady(id)
}

// startVoters starts a new cluster, or a single node that it then prepares.
func (s *twoSites) startVoters() {
	if len(s.voters) == 1 {
		s.run(1, s.alone(1))
		s.nodes[1].term()
		s.run(1, s.member(1, "--accept-joins"))
		return
	}
	for _, id := range s.voters {
		s.start(id, s.member(id))
	}
	for _, id := range s.voters {
		s.awaitReady(id)
	}
}

func (s *twoSites) invite(id uint16) error {
	_, err := s.admin(s.voters...).AddNode(s.Context(), id, admin.AddNodeOptions{})
	return err
}

func (s *twoSites) addStandby() {
	s.Helper()
	s.check(s.invite(standbyID))
	s.run(standbyID, s.member(standbyID))
}

func (s *twoSites) awaitReady(id int) {
	s.Helper()
	// The limit only ends a test that hangs. A large copy takes minutes.
	for end := time.Now().Add(time.Minute + time.Duration(*standbyMiB)*time.Second/10); !s.isReady(id); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatalf("node %d is not ready: %s", id, s.reason(id))
		}
	}
}

func (s *twoSites) isReady(id int) bool {
	resp, err := http.Get("http://" + s.nodes[id].admin + "/readyz")
	s.check(err)
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// reason returns why a node is not healthy.
func (s *twoSites) reason(id int) string {
	b, err := s.admin(id).Broker(s.Context())
	s.check(err)
	return b.Reason
}

func (s *twoSites) awaitLogged(id int, text string) {
	s.Helper()
	s.files.until(fmt.Sprintf("node %d logs %q", id, text), func() bool { return strings.Contains(s.nodes[id].laterLog.String(), text) })
}

// awaitCaughtUp waits until a standby has all that is acknowledged by now.
func (s *twoSites) awaitCaughtUp(id int) {
	s.Helper()
	now := time.Now()
	s.files.until("the standby has caught up", func() bool { return s.completeUntil(id, s.voters[0]).After(now) })
}

// completeUntil asks the node via up to which time a standby has everything.
func (s *twoSites) completeUntil(id, via int) time.Time {
	asked := time.Now()
	for _, n := range s.list(via).Items {
		if int(n.NodeID) == id && n.LagMs != nil {
			return asked.Add(-time.Duration(*n.LagMs) * time.Millisecond)
		}
	}
	return time.Time{}
}

func (s *twoSites) list(ids ...int) api.Nodes {
	nodes, err := s.admin(ids...).Nodes(s.Context())
	s.check(err)
	return nodes
}

// leaderView waits for a leader, and returns its list of the nodes.
func (s *twoSites) leaderView() (nodes api.Nodes) {
	s.Helper()
	s.files.until("a leader", func() bool {
		nodes = s.list(s.voters...)
		return nodes.NodeID == nodes.LeaderID
	})
	return nodes
}

func (s *twoSites) leader() int { return int(s.leaderView().LeaderID) }

func (s *twoSites) withRole(role string) (ids []int) {
	for _, n := range s.leaderView().Items {
		if n.Role == role {
			ids = append(ids, int(n.NodeID))
		}
	}
	return ids
}

func (s *twoSites) checkVoters() {
	s.Helper()
	if got := s.withRole("voter"); !slices.Equal(got, slices.Sorted(slices.Values(s.voters))) {
		s.Fatalf("the voters are %v, not %v", got, s.voters)
	}
}

func (s *twoSites) admin(ids ...int) *admin.Client {
	var o admin.Options
	for _, id := range ids {
		o.Addrs = append(o.Addrs, s.nodes[id].admin)
	}
	a, err := admin.New(o)
	s.check(err)
	return a
}

func (s *twoSites) clientAddrs() (addrs []string) {
	for _, id := range s.voters {
		addrs = append(addrs, s.nodes[id].clientAddr)
	}
	return addrs
}

// takeOver makes a standby the broker, as RB-19 says.
func (s *twoSites) takeOver(id int) {
	s.Helper()
	s.nodes[id].term()
	s.run(id, s.alone(id, "--shrink-and-accept-data-loss"))
	s.voters = []int{id}
}

// longLink is the network between two sites.
type longLink struct {
	roundTrip time.Duration
	// After each period, unless that is 0, all connections break, and new ones
	// fail for a twentieth of it.
	period time.Duration
	// limit, unless it is 0, is the value of carried from which bytes are lost.
	limit, carried atomic.Int64
}

// forward returns an address that leads over the link to target.
func (l *longLink) forward(t *testing.T, target string) string {
	listener, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go l.serve(conn, target)
		}
	}()
	return listener.Addr().String()
}

func (l *longLink) serve(in stdnet.Conn, target string) {
	defer in.Close()
	if l.period > 0 {
		lastBreak := time.Now().Truncate(l.period)
		if time.Since(lastBreak) < l.period/20 {
			return
		}
		in.SetDeadline(lastBreak.Add(l.period))
	}
	time.Sleep(l.roundTrip) // the handshake of TCP
	out, err := stdnet.Dial("tcp", target)
	if err != nil {
		return
	}
	var directions sync.WaitGroup
	directions.Go(func() { l.pass(out, in) })
	l.pass(in, out)
	directions.Wait()
}

// pass delays one direction, with many packets in flight.
func (l *longLink) pass(to, from stdnet.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 1024)
	go func() {
		defer close(inFlight)
		buf := make([]byte, 64<<10)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			inFlight <- packet{slices.Clone(buf[:n]), time.Now().Add(l.roundTrip / 2)}
		}
	}()
	defer to.Close()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		if limit := l.limit.Load(); limit > 0 && l.carried.Load() >= limit {
			continue
		}
		l.carried.Add(int64(len(p.data)))
		if _, err := to.Write(p.data); err != nil {
			from.Close()
		}
	}
}
