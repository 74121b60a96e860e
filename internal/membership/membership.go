// Package membership describes which nodes make up a cluster, and which of them
// vote. A [Membership] is the content of an op, so it is stored only in the log
// and its checkpoints. The design is in membership.md.
//
// The package has only values. node/replica decides which membership is in
// force, and node/internal/cluster changes it.
package membership

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
)

// Limits.
const (
	// NodesMax is the most nodes in a membership, including invited ones.
	NodesMax = 8
	// Offsets is the modulus by which voters divide the epochs. It does not
	// follow the number of voters, or a change could give an epoch two leaders.
	Offsets = 6
	// AddrBytesMax is the length of the longest address.
	AddrBytesMax = 255
)

// ListenTime is how long an only voter with a peer port waits before it leads
// or founds a cluster. Every node that knows it dials it within that time.
const ListenTime = 3 * clock.Second

// Role is the part that a node has in its cluster. The numbers are on disk.
type Role uint8

// The roles. A node passes through them in this order.
const (
	None    Role = iota // the membership does not name it
	Invited             // an operator has permitted it to join; it is no member yet
	Standby             // it gets the committed entries
	Voter
)

func (r Role) String() string { return [...]string{"none", "invited", "standby", "voter"}[r] }

// IsMember reports whether a node with the role gets the log.
func (r Role) IsMember() bool { return r >= Standby }

// Node is one node of a membership.
type Node struct {
	ID   uint16
	Role Role
	// Offset is a voter's share of the epochs: it campaigns only in those that
	// equal it modulo Offsets. It is 0 for other roles.
	Offset uint8
	// Addr and ClientAddr are where it listens for peers and for clients. Each
	// is empty if no address is known that other machines can use.
	Addr, ClientAddr string
}

// Identity is the cluster id and the lineage of a directory.
type Identity struct {
	ClusterID [16]byte
	Origin    [16]byte
	Draw      [8]byte
}

// Membership is the nodes of a cluster. It is never modified: With returns a
// new one.
type Membership struct {
	// Identity says where the membership is valid. A restore or a forced shrink
	// changes that of the directory, and so forgets the members.
	Identity Identity
	// BeganAlone says that the cluster was founded by a single node.
	BeganAlone bool
	// Revision counts the changes from 1. It is 0 for the founders as the
	// configuration lists them, before the log has recorded them.
	Revision uint64
	// Epoch is that of the leader that made the change.
	Epoch uint32
	// Nodes are in rising order of id.
	Nodes []Node
}

// Founders returns the membership of a cluster whose log has recorded none.
// Offsets follow the order of the ids, as released nodes expect.
func Founders(ids ...uint16) *Membership {
	m := &Membership{BeganAlone: len(ids) == 1}
	for i, id := range slices.Sorted(slices.Values(ids)) {
		m.Nodes = append(m.Nodes, Node{ID: id, Role: Voter, Offset: uint8(i)})
	}
	return m
}

// IsRecorded reports whether m comes from a log.
func (m *Membership) IsRecorded() bool { return m.Revision > 0 }

// IsNewerThan reports whether m comes from a more up-to-date log than other.
func (m *Membership) IsNewerThan(other *Membership) bool {
	return cmp.Or(cmp.Compare(m.Epoch, other.Epoch), cmp.Compare(m.Revision, other.Revision)) > 0
}

// Node returns the node with an id. Its role is None if m does not name it.
func (m *Membership) Node(id uint16) Node {
	for _, n := range m.Nodes {
		if n.ID == id {
			return n
		}
	}
	return Node{ID: id}
}

// Count returns how many nodes have a role.
func (m *Membership) Count(role Role) (count int) {
	for _, n := range m.Nodes {
		if n.Role == role {
			count++
		}
	}
	return count
}

// IDs returns the nodes that have a role, or a higher one.
func (m *Membership) IDs(atLeast Role) (ids IDs) {
	for _, n := range m.Nodes {
		if n.Role >= atLeast {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// NextStep returns the node that changes next on the way to other voters, with
// its new role. All new voters must be among the working nodes.
//
// Departing voters that do not work go first, because they only enlarge the
// majority. Then promotions and demotions take turns. The leader goes last, so
// the lead moves only once.
func (m *Membership) NextStep(target, working IDs, leader uint16) Node {
	voters := m.IDs(Voter)
	newcomers, departing := target.Without(voters), voters.Without(target)
	down, followers := departing.Without(working), departing.Without(IDs{leader})
	hasSurplus := len(voters) > len(target) && len(voters)%2 == 0
	switch {
	case len(down) > 0:
		return m.demoted(down[0])
	case len(newcomers) > 0 && !hasSurplus:
		return m.promoted(newcomers[0])
	case len(followers) > 0:
		return m.demoted(followers[0])
	}
	return m.demoted(leader)
}

// promoted returns a node as a voter, with the lowest free offset.
func (m *Membership) promoted(id uint16) Node {
	n := m.Node(id)
	n.Role = Voter
	for slices.ContainsFunc(m.Nodes, func(other Node) bool { return other.Role == Voter && other.Offset == n.Offset }) {
		n.Offset++
	}
	return n
}

func (m *Membership) demoted(id uint16) Node {
	n := m.Node(id)
	n.Role, n.Offset = Standby, 0
	return n
}

// With returns the next revision, in which n replaces the node with its id.
// The role None removes that node.
func (m *Membership) With(n Node, epoch uint32) *Membership {
	next := *m
	next.Revision++
	next.Epoch = epoch
	next.Nodes = slices.DeleteFunc(slices.Clone(m.Nodes), func(old Node) bool { return old.ID == n.ID })
	if n.Role != None {
		next.Nodes = append(next.Nodes, n)
		slices.SortFunc(next.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	}
	return &next
}

// Follows reports whether m is the revision after before, and changes the role
// of at most one node. Each majority of m then overlaps each one of before.
func (m *Membership) Follows(before *Membership) bool {
	changed := 0
	for _, n := range m.Nodes {
		if old := before.Node(n.ID); old.Role != n.Role || old.Offset != n.Offset {
			changed++
		}
	}
	for _, old := range before.Nodes {
		if m.Node(old.ID).Role == None {
			changed++
		}
	}
	return m.Revision == before.Revision+1 && changed <= 1
}
