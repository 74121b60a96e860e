package format

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/node/op"
)

// Doomed is a set of topics whose deletion is committed, and whose files a node
// has given up ahead of its checkpoint (cluster.md, "Full disks"). It holds the
// ids of source topics in rising order, as the superblock does. It is a string
// so that superblocks can be copied and compared.
type Doomed string

// DoomedMax is how many topics the set holds.
const DoomedMax = 1024

// The place of the set in a slot of the superblock.
const doomedAt, doomedEnd = 1024, 1024 + 2*DoomedMax

// NewDoomed returns the set of at most DoomedMax source topics. It changes ids.
func NewDoomed(ids []op.TopicID) Doomed {
	slices.Sort(ids)
	var b []byte
	for _, id := range slices.Compact(ids) {
		b = binary.BigEndian.AppendUint16(b, uint16(id))
	}
	return Doomed(b)
}

func (d Doomed) at(i int) op.TopicID { return op.TopicID(d[2*i])<<8 | op.TopicID(d[2*i+1]) }

// IDs returns the source topics.
func (d Doomed) IDs() (ids []op.TopicID) {
	for i := range len(d) / 2 {
		ids = append(ids, d.at(i))
	}
	return ids
}

// Has reports whether id is a topic of the set, or the dead-letter topic
// of one.
func (d Doomed) Has(id op.TopicID) bool {
	i := sort.Search(len(d)/2, func(i int) bool { return d.at(i)+1 >= id })
	return i < len(d)/2 && d.at(i) <= id
}

// Covers reports whether a position is of a topic of the set. A topic that has
// got its id from a doomed one is not.
func (d Doomed) Covers(p *Position) bool { return p.Generation == 0 && d.Has(p.Topic) }

// decodeDoomed reads the set from its place in a slot.
func decodeDoomed(b []byte) (d Doomed, ok bool) {
	n := 0
	for last := uint16(0); n < len(b); n += 2 {
		id := binary.BigEndian.Uint16(b[n:])
		if id%2 == 0 || id <= last || id == 1<<16-1 {
			break
		}
		last = id
	}
	return Doomed(b[:n]), isZero(b[n:])
}
