package peer

import "fmt"

// Lineage tells apart histories that have one cluster id. It is the lineage of
// the superblock (formats.md).
type Lineage struct {
	Origin [16]byte
	Draw   [8]byte
}

const lineageBytes = 16 + 8

func (l Lineage) growing() bool { return l.Origin != [16]byte{} && l.Draw == [8]byte{} }

// fits reports whether two nodes have one history. A growing directory holds
// the beginning of every history with its origin.
func (l Lineage) fits(other Lineage) bool {
	return l == other || l.Origin == other.Origin && (l.growing() || other.growing())
}

// SetLineage sets the history of this node's files. Links to nodes that have
// named another history end, and are opened again.
func (p *Plane) SetLineage(lineage Lineage) {
	if p.lineage != lineage {
		p.lineage = lineage
		p.reopen("the lineage of this node has changed", func(l *link) bool { return l.lineage != lineage })
	}
}

// explainLineage says what to do about a node whose lineage does not fit.
func (p *Plane) explainLineage(other Lineage) string {
	const ranAlone = "the directory of %s has run alone, and has another history than the cluster: " +
		"stop %[1]s, move its directory away, and start it with an empty one (runbook RB-1)"
	switch own := p.lineage; {
	case own.growing() && other.growing():
		return "the two directories are not the same copy of a single node's: " +
			"stop all three nodes, copy the newest directory to the other two, and start them with --grow-to-cluster"
	case own.growing():
		return fmt.Sprintf(ranAlone, "this node")
	case other.growing():
		return fmt.Sprintf(ranAlone, "that node")
	}
	return "it has another history than this node, of an earlier or later --grow-to-cluster, restore or forced shrink: " +
		"stop the node whose directory does not belong here, move that away, and start it with an empty one (runbook RB-1)"
}
