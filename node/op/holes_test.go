package op

import (
	"math/bits"
	"math/rand/v2"
	"strings"
	"testing"
)

// gapsOfBits returns the gaps that have sequence i+1 for each bit i.
func gapsOfBits(set uint64) Gaps {
	var b []byte
	for set != 0 {
		first := bits.TrailingZeros64(set)
		n := bits.TrailingZeros64(^(set >> first))
		b = Gap{Sequence(first + 1), Sequence(first + n)}.Append(b)
		set &^= (1<<n - 1) << first
	}
	return Gaps(b)
}

// Goal: a union has the sequences of both lists, in the fewest gaps.
func TestUnion(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		a, b := r.Uint64()&r.Uint64()>>r.IntN(65), r.Uint64()<<r.IntN(64)>>r.IntN(65)
		if got := gapsOfBits(a).Union(gapsOfBits(b)); got != gapsOfBits(a|b) || !got.Within(Gap{1, 64}) {
			t.Fatalf("%b and %b: %x", a, b, got)
		}
	}
}

// Goal: a Trim keeps its holes in the log, as many as it may have.
func TestHolesInOp(t *testing.T) {
	o := NewHoles(1, 2, Gap{1, 9}, Gaps(strings.Repeat(string(gapsOfBits(1)), TrimHolesMax)))
	b := o.Append(nil)
	var got Op
	if _, err := got.Decode(b); err != nil || len(b) != o.Size() || got.Holes() != o.Holes() || got.Gap() != o.Gap() {
		t.Fatalf("%+v: %v", got, err)
	}
}
