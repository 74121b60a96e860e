package node

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/wire"
)

// electionTimeout is how long a node knows no leader before it says so.
const electionTimeout = 10 * clock.Second

var reportedCodes = [...]wire.Code{wire.CodeCatchupRequired, wire.CodeLogGap, wire.CodeUncleanElectionRejected, wire.CodeElectionTimeout}

// reports logs and counts the codes that are about nodes, and answer no request
// (cluster.md, "Codes for operators"). Nothing else depends on it.
type reports struct {
	counts [len(reportedCodes)]uint64
	logs   [len(reportedCodes)]waitLog

	behind  [replica.NodesMax]bool // the node needs a checkpoint
	learner [replica.NodesMax]bool // as it said last
	gap     bool                   // the last Append did not continue the log

	leaderless bool
	since      clock.Instant
	election   wire.Code // why there is no leader, or CodeOK
}

func (r *reports) count(code wire.Code) (at int) {
	at = slices.Index(reportedCodes[:], code)
	r.counts[at]++
	return at
}

// report counts a code, and logs it unless that was done lately.
func (r *reports) report(n *Node, level Level, code wire.Code, text string) {
	if r.logs[r.count(code)].due(n.now.Mono) {
		n.logf(level, "%s: %s", code, text)
	}
}

// totals returns how often each code was reported.
func (r *reports) totals() (all []inspect.CodeCount) {
	for i, code := range reportedCodes {
		all = append(all, inspect.CodeCount{Code: code, Count: r.counts[i]})
	}
	return all
}

// onMessage takes a message that the replica has received.
func (r *reports) onMessage(n *Node, m *replica.Message) {
	r.learner[m.From] = m.Learner && m.Kind != replica.KindAppend
	if m.Kind != replica.KindAppend || m.Epoch != n.replica.Epoch() {
		return
	}
	// A new leader's first heartbeat names EpochStart, which nobody has yet.
	gap := n.replica.Lacks(m.Prev) && (len(m.Entries) > 0 || m.Prev.Number != n.replica.Last()+1)
	if gap && !r.gap {
		r.report(n, LevelInfo, wire.CodeLogGap, fmt.Sprintf("this log ends at op %d, and lacks the leader's op %d: asking for what is missing", n.replica.Last(), m.Prev.Number))
	}
	r.gap = gap
	if n.replica.Behind(m) {
		r.setBehind(n, m.To, true)
	} else if len(m.Entries) > 0 || m.Last.Number == n.replica.Last() {
		r.setBehind(n, m.To, false)
	}
}

func (r *reports) setBehind(n *Node, place int, behind bool) {
	if behind && !r.behind[place] {
		r.report(n, LevelWarn, wire.CodeCatchupRequired, textBehind(n.cluster.peers[place].ID))
	}
	r.behind[place] = behind
}

func textBehind(id uint16) string {
	return fmt.Sprintf("node %d is behind the leader's journal, and fetches a checkpoint", id)
}

// tick is called in each turn. Heartbeats and pre-votes cause enough of them.
func (r *reports) tick(n *Node) {
	for place, p := range n.cluster.peers {
		if leads := n.replica.Leads(); leads || p.ID != n.config.Store.NodeID {
			r.setBehind(n, place, leads && n.replica.NeedsCheckpoint(place))
		}
	}
	if _, known := n.leaderPlace(); known || n.phase != phaseFollowing {
		r.leaderless, r.election = false, wire.CodeOK
		return
	}
	if !r.leaderless {
		r.leaderless, r.since = true, n.now.Mono
	}
	before := r.election
	switch waited := n.now.Mono.Sub(r.since); {
	case waited >= n.replica.Lease() && r.unclean(n):
		r.election = wire.CodeUncleanElectionRejected
	case waited >= electionTimeout:
		r.election = wire.CodeElectionTimeout
	}
	if r.election != before {
		r.report(n, LevelError, r.election, r.whyLeaderless(n)+n.awaited())
	}
}

// unclean reports whether the connected nodes are a majority only with those
// that have lost their data.
func (r *reports) unclean(n *Node) bool {
	if n.clusterIsNew() {
		return false // the others look like learners until their directories are made
	}
	nodes, voters := 1, 0
	if n.replica.Votes() {
		voters++
	}
	for place, up := range n.cluster.up {
		if up {
			if nodes++; !r.learner[place] {
				voters++
			}
		}
	}
	return nodes >= 2 && voters < 2
}

// clusterIsNew reports whether this node has formed with others that had no
// data to lose, and has seen no epoch since.
func (n *Node) clusterIsNew() bool {
	f := &n.cluster.forming
	return n.replica.Votes() && n.replica.Epoch() <= f.promised && n.replica.Last() <= f.last
}

func (r *reports) whyLeaderless(n *Node) string {
	if n.clusterIsNew() {
		return "no leader is known: the cluster is new, and its first election needs a second node that has made its data directory"
	}
	if r.election == wire.CodeUncleanElectionRejected {
		return "no leader is elected, because fewer than two of the connected nodes have their data: start a node that has, or see runbook RB-1"
	}
	return "no leader is known: an election needs two nodes that have their data"
}

// leaderlessReason is the reason in the status of a node that knows no leader.
func (r *reports) leaderlessReason(n *Node) string {
	if r.election == wire.CodeOK {
		return r.whyLeaderless(n)
	}
	return r.election.String() + ": " + r.whyLeaderless(n)
}
