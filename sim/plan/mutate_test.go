package plan

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: a mutant is another valid plan, follows from its seed, leaves its
// parent alone, and stays bounded over many generations.
func TestMutate(t *testing.T) {
	p, same := DrawCluster(1), 0
	for seed := range uint64(testtime.Sample(50, 500)) {
		before := p.String()
		mutant := Mutate(p, seed)
		text := mutant.String()
		if p.String() != before || Mutate(p, seed).String() != text {
			t.Fatalf("seed %d changes the parent, or gives two mutants", seed)
		}
		if _, err := Parse(text); err != nil || len(mutant.Events) > max(mutatedEventsMax, len(p.Events)) {
			t.Fatalf("seed %d: %d events, %v", seed, len(mutant.Events), err)
		}
		same += bit(text == before)
		p = mutant
	}
	if same > 20 {
		t.Fatalf("%d mutants equal their parents", same)
	}
}

// Goal: a failure that needs one fault shrinks to one node, one partition and
// the seconds up to that fault.
func TestShrinkCluster(t *testing.T) {
	p, err := Parse(magic + "\nend 60s\nknob nodes 3\ntopic a 8\ntopic b 4\nat 1s split\nat 2500ms kill when=node.deposed after=1s node=third down=9s seed=1\n")
	if err != nil {
		t.Fatal(err)
	}
	small := Shrink(p, func(c *Plan) bool { return len(c.Events) > 0 && c.Shape()[0] == "kill" }, 100)
	if want := magic + "\nexpect held\nseed 0\nend 3s\ntopic a 1\nat 2500ms kill seed=1\n"; small.String() != want {
		t.Fatal(small)
	}
}
