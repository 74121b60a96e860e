package op

import "encoding/binary"

// Holes are the gaps within one segment. They may begin with its first record,
// or end with its last one. Since version 5.

const (
	// TrimHolesMax bounds the holes of one Trim.
	TrimHolesMax = 512
	// ManyGapsMax bounds the gaps of a partition in versions 5 and 6. The holes
	// of its segments count, and leave GapsMax of them to whole segments.
	ManyGapsMax = 1 << 17
)

// NewHoles returns a Trim that removes some records of a segment. Its Name has
// the holes.
func NewHoles(topic TopicID, p PartitionID, segment Gap, holes Gaps) Op {
	return Op{Kind: KindTrim, Cause: CauseHoles, Topic: topic, Partition: p, Sequence: segment.First, Cut: segment.Last, Name: []byte(holes)}
}

// HasHoles reports whether o is a Trim with CauseHoles. Gap is its segment.
func (o *Op) HasHoles() bool { return o.Kind == KindTrim && o.Cause == CauseHoles }

// Holes returns what a Trim with CauseHoles removes.
func (o *Op) Holes() Gaps { return Gaps(o.Name) }

// Append appends the encoding of x to b.
func (x Gap) Append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(x.First)), uint64(x.Last))
}

// Len returns the number of sequences in x.
func (x Gap) Len() uint64 { return uint64(x.Last-x.First) + 1 }

// Within reports whether the gaps are in order, do not touch, and lie in x.
func (g Gaps) Within(x Gap) bool {
	next := max(x.First, 1)
	for i := range g.Len() {
		gap := g.At(i)
		if gap.First < next || gap.Last < gap.First || gap.Last > x.Last || gap.Last+2 < gap.Last {
			return false
		}
		next = gap.Last + 2
	}
	return len(g)%GapSize == 0
}

// Union returns the sequences of both. Its cost is that of copying g, and of
// visiting the gaps from the first to the last of other.
func (g Gaps) Union(other Gaps) Gaps {
	if other == "" {
		return g
	}
	from := g.search(other.At(0).First - 1)
	b := append(make([]byte, 0, len(g)+len(other)), g[:from*GapSize]...)
	rest, open := g[from*GapSize:], Gap{}
	for other != "" || rest != "" && rest.At(0).First <= open.Last+1 {
		lower := &other
		if other == "" || rest != "" && rest.At(0).First < other.At(0).First {
			lower = &rest
		}
		x := lower.At(0)
		*lower = (*lower)[GapSize:]
		switch {
		case open.First == 0:
			open = x
		case x.First <= open.Last+1:
			open.Last = max(open.Last, x.Last)
		default:
			b, open = open.Append(b), x
		}
	}
	return Gaps(append(open.Append(b), rest...))
}
