package op

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: Gaps answers as a plain set of sequences does.
func TestGaps(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var gaps Gaps
		var in [50]bool
		sequence := rapid.Custom(func(t *rapid.T) Sequence { return Sequence(rapid.IntRange(2, 40).Draw(t, "")) })
		for _, first := range rapid.SliceOfN(sequence, 0, 12).Draw(t, "firsts") {
			gap := Gap{first, first + Sequence(rapid.IntRange(0, 4).Draw(t, "more"))}
			gaps = gaps.With(gap)
			for seq := gap.First; seq <= gap.Last; seq++ {
				in[seq] = true
			}
		}
		if decoded, ok := DecodeGaps([]byte(gaps)); !ok || decoded != gaps {
			t.Fatalf("%x does not decode", gaps)
		}

		from, to, count := sequence.Draw(t, "from"), sequence.Draw(t, "to"), uint64(0)
		for seq := from; seq <= to; seq++ {
			if in[seq] {
				count++
			}
		}
		next := from
		for in[next] {
			next++
		}
		if gaps.Has(from) != in[from] || gaps.Skip(from) != next || gaps.Count(from, to) != count || gaps.Above(from-1).Count(from, to) != count {
			t.Fatalf("%x from %d to %d: want %d in gaps, and %d next", gaps, from, to, count, next)
		}
	})
}
