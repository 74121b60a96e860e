// Package lineage names the history of a broker's data for clients and metrics,
// and records which histories a promotion has retired (docs/design/lineage.md).
//
// The record is the origin of the promoted node's own lineage:
//
//	offset size field
//	     0    4 promotedMark
//	     4    6 the ID that the promotion retired
//	    10    6 the ID that the promotion before it retired, or zeros
//
// Nodes only compare origins and hand them to the nodes that join. So the
// record needs no format version, and every later member has it.
package lineage

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

const (
	// IDSize is the size of an ID in bytes.
	IDSize = 6
	// promotedMark tells the origin of a promotion from that of a grown
	// cluster, which is a hash.
	promotedMark = "MMPR"
)

// ID names a cluster id together with a lineage. Zero means unknown.
type ID [IDSize]byte

// String returns 12 hexadecimal digits, or "" for the zero ID.
func (id ID) String() string {
	if id == (ID{}) {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// Info is what a broker tells clients about its lineage.
type Info struct {
	ID ID
	// Retired has the lineages that promotions replaced with this one, the
	// newest first. Unused places are zero.
	Retired [2]ID
}

// Of returns the Info of a data directory.
func Of(cluster, origin [16]byte, draw [8]byte) Info {
	sum := sha256.Sum256(slices.Concat(cluster[:], origin[:], draw[:]))
	info := Info{ID: ID(sum[:])}
	if string(origin[:len(promotedMark)]) == promotedMark {
		ids := origin[len(promotedMark):]
		info.Retired = [2]ID{ID(ids), ID(ids[IDSize:])}
	}
	return info
}

// SuccessorOrigin returns the origin of a new lineage that retires this one.
// The new lineage also needs a random draw that is not zero.
func (i Info) SuccessorOrigin() [16]byte {
	return [16]byte(slices.Concat([]byte(promotedMark), i.ID[:], i.Retired[0][:]))
}
