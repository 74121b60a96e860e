package format

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

func sparseOf(first, last, holeFirst, holeLast op.Sequence) Sparse {
	holes := op.Gaps("").With(op.Gap{First: holeFirst, Last: holeLast})
	return Sparse("").With(SparseSegment{op.Gap{First: first, Last: last}, holes})
}

// Goal: a tail keeps sparse segments and any number of gaps. One is refused
// whose holes cannot be.
func TestTailWithLongLists(t *testing.T) {
	var many []byte
	for i := range op.Sequence(op.GapsMax + 1) {
		many = op.Gap{First: 100 + 2*i, Last: 100 + 2*i}.Append(many)
	}
	good := sparseOf(11, 20, 11, 19)
	for i, c := range []struct {
		gaps   op.Gaps
		sparse Sparse
		ok     bool
	}{
		{op.Gaps(many), "", true},
		{op.Gaps(many[:op.GapSize]), good + sparseOf(21, 30, 22, 30), true},
		{"", good + good, false},
		{"", good[:len(good)-1], false},
		{"", sparseOf(11, 20, 11, 20), false},
		{"", sparseOf(11, 20, 15, 21), false},
		{"", sparseOf(10, 20, 15, 16), false},
	} {
		want := Position{Topic: 1, Last: 50_000, Base: 50_000, Offset: 200, Removed: 10, Gaps: c.gaps, Sparse: c.sparse}
		got, _, err := DecodeTail((&Tail{Position: want, Records: []byte("x")}).Append(nil))
		if c.ok != (err == nil) || c.ok && (got.Position != want || string(got.Records) != "x") {
			t.Errorf("case %d: %v", i, err)
		}
	}
}
