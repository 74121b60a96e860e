package machine

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
	"pgregory.net/rapid"
)

// Goal: owners are what a list of them is, and have no two equal neighbours.
func TestOwners(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var w owners
		for range 3 {
			list := make([]ownership, rapid.IntRange(1, 40).Draw(t, "partitions"))
			for p := range list {
				list[p].epoch = op.OwnershipEpoch(rapid.IntRange(0, 1).Draw(t, "epoch"))
			}
			w = w.pack(list)
			for p := range list {
				if *w.at(op.PartitionID(p)) != list[p] {
					t.Fatalf("partition %d of %v: %v", p, list, w)
				}
			}
			if !slices.Equal(w.unpack(nil), list) {
				t.Fatalf("%v became %v", list, w)
			}
			for i := 1; i < len(w); i++ {
				if w[i].ownership == w[i-1].ownership {
					t.Fatalf("runs %v", w)
				}
			}
		}
	})
}
