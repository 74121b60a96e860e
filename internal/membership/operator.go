package membership

import "github.com/mortarmq/mortarmq/clock"

// Change is what an operator asks of the leader. Asking twice does no harm.
type Change struct {
	// Node is invited, or with Remove taken out of the membership.
	Node   uint16
	Remove bool
	// Voters, unless it is nil, asks for one step towards these voters instead.
	// From, unless it is nil, has the voters that the operator saw last.
	Voters, From IDs
	// Force invites a node although restart_wait_ms is never, and promotes one
	// whose configuration differs from the leader's.
	Force bool
	// Revision, unless it is 0, is the membership that the operator has seen.
	// The change is refused if there has been another one since.
	Revision uint64
	// Join, unless it is nil, is the leader's key join as its configuration has
	// it now. A sole founder can thereby take a second node without a restart.
	Join []string
}

// Status is a node as the node that answers knows it. The leader knows the
// progress of all nodes, and any other node only its own.
type Status struct {
	Node
	Leads     bool
	Connected bool
	// Learner says that the node has no complete copy yet.
	Learner bool
	// HasProgress says that LagEntries is known: how many of the leader's
	// entries the node has not flushed.
	HasProgress bool
	LagEntries  uint64
	// HasLag says that the Lag of a standby is known. The standby has all that
	// was acknowledged longer ago than Lag.
	HasLag bool
	Lag    clock.Duration
	// Problem says in words what is wrong with the node, or is empty.
	Problem string
	// Comparison is nil if the node's keys were not compared with a leader's.
	Comparison *Comparison
}

// PromoteFlags are the flags of mortarmqd promote.
type PromoteFlags struct {
	Force bool // although a voter responds, or the node is not a standby
	Yes   bool // although it may erase data or change the users
	Drill bool // beside production, whose lineage is not retired
}
