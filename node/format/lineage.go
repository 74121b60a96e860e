package format

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/node/op"
)

// Lineage tells apart histories that have one cluster id (cluster.md, "From one
// node to three"). It is zero for a single node, and for a cluster that began
// with empty directories. But a backup that was restored under its old cluster
// id has a Draw, and so has a node that a cluster has shrunk to.
type Lineage struct {
	// Origin names the state of the single node that the cluster grew from.
	Origin [16]byte
	// Draw is random, because two clusters may grow from one state. It is zero
	// until the three nodes have met.
	Draw [8]byte
}

// NewLineage returns the lineage of a single node's directory that begins to
// grow. last is the hash of its last entry.
func NewLineage(promised op.Epoch, last op.Hash) Lineage {
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(last[:], uint32(promised)))
	return Lineage{Origin: [16]byte(sum[:])}
}

// Growing reports whether the directory has yet to meet the other two.
func (l Lineage) Growing() bool { return l.Origin != [16]byte{} && l.Draw == [8]byte{} }
