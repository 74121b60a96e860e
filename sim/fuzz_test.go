package sim

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/sim/plan"
)

// FuzzPlans lets the fuzzer choose a seed and its mutations, guided by the code
// that a run covers. rapid turns the fuzzer's bytes into those choices.
func FuzzPlans(f *testing.F) {
	f.Add(make([]byte, 256))
	f.Fuzz(rapid.MakeFuzz(func(t *rapid.T) {
		draw := plan.Draw
		if rapid.Bool().Draw(t, "cluster") {
			draw = plan.DrawCluster
		}
		p := draw(rapid.Uint64().Draw(t, "seed"))
		for _, seed := range rapid.SliceOfN(rapid.Uint64(), 0, 8).Draw(t, "mutations") {
			p = plan.Mutate(p, seed)
		}
		if r := Run(p, Options{}); Failed(p, r) {
			t.Fatal(Scenario(p, r))
		}
	}))
}
