package store

import "github.com/mortarmq/mortarmq/node/format"

// Membership is whether a node runs alone or as one of three (cluster.md, "From
// one node to three"). The superblock says which it was. A directory of the
// other kind is refused: a cluster's node that ran alone would commit without a
// majority.
type Membership uint8

// The kinds of membership.
const (
	MembershipUnchecked Membership = iota // any directory is taken as it is
	MembershipSingle
	MembershipCluster
	// MembershipShrink is MembershipSingle, and converts the directory that
	// this node had in a cluster.
	MembershipShrink
	// MembershipGrow is MembershipCluster, and converts the directory of a
	// single node, whatever its id was.
	MembershipGrow
)

func (m Membership) clustered() bool { return m == MembershipCluster || m == MembershipGrow }

// converted returns sb with the changes that recovery makes to it. A new
// lineage is only valid once the journal is checked.
func (s *Store) converted(sb format.Superblock) format.Superblock {
	switch o := &s.options; {
	case s.dropping:
		sb.Dropped = true
		sb.Learner = true
	case o.Membership == MembershipGrow && (!sb.Clustered || sb.Lineage.Growing()):
		sb.Clustered, sb.NodeID, sb.Lineage = true, o.NodeID, format.NewLineage(sb.Promised, s.recoverer.hash)
	case o.Membership == MembershipShrink && sb.Clustered:
		sb.Clustered, sb.Learner, sb.Lineage = false, false, format.Lineage{Draw: o.Draw}
	}
	return sb
}

// Grow sets the cluster's lineage in a directory whose lineage is Growing.
// EventSuperblockDurable follows.
func (s *Store) Grow(lineage format.Lineage, learner bool) {
	w := &s.superblock.wanted
	if !w.Lineage.Growing() || lineage.Growing() || lineage.Origin != w.Lineage.Origin {
		panic("store: Grow into another history")
	}
	w.Lineage = lineage
	s.SetVote(w.Promised, learner)
}

// otherMembership returns why a directory is of the wrong kind, or "".
func (o *Options) otherMembership(sb *format.Superblock) string {
	switch {
	case o.Membership == MembershipShrink && sb.Dropped:
		return "this node has dropped its data to make room, and has no copy yet: shrink the cluster to one of the other nodes"
	case o.Membership == MembershipSingle && sb.Clustered:
		return "these files belong to a cluster of three, but peers is empty: set peers; " +
			"if both other nodes are lost for good, see --shrink-and-accept-data-loss in docs/operate/cluster.md"
	case o.Membership == MembershipCluster && !sb.Clustered:
		return "these files belong to a single node, but peers is set: see --grow-to-cluster in docs/operate/cluster.md"
	}
	return ""
}
