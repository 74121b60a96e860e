package queue

import (
	"cmp"
	"slices"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
)

// A FIFO does what a slice does.
func TestFIFOAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q FIFO[int]
		var model []int
		for i := range rapid.IntRange(0, 300).Draw(t, "steps") {
			switch step := rapid.IntRange(0, 20).Draw(t, "step"); {
			case step == 20:
				model = model[:rapid.IntRange(0, len(model)).Draw(t, "kept")]
				q.Keep(len(model))
			case step%2 == 0 || len(model) == 0:
				q.Push(i)
				model = append(model, i)
			default:
				first := *q.First()
				if got := q.Pop(); first != model[0] || got != first {
					t.Fatalf("First is %d and Pop %d, want %d", first, got, model[0])
				}
				model = model[1:]
			}
			if q.Len() != len(model) || !slices.Equal(q.All(), model) {
				t.Fatalf("the queue has %v, want %v", q.All(), model)
			}
		}
	})
}

// Items leave a Timed in the order of a stable sort by their instants.
func TestTimedAgainstModel(t *testing.T) {
	type item struct {
		at     clock.Instant
		number int
	}
	rapid.Check(t, func(t *rapid.T) {
		var q Timed[int]
		var model []item
		for i := range rapid.IntRange(0, 300).Draw(t, "steps") {
			if at := clock.Instant(rapid.IntRange(0, 12).Draw(t, "at")); at%3 != 0 || len(model) == 0 {
				q.Push(at, i)
				model = append(model, item{at, i})
				slices.SortStableFunc(model, func(a, b item) int { return cmp.Compare(a.at, b.at) })
				continue
			}
			if got := (item{q.Due(), *q.First()}); got != model[0] || q.Pop() != got.number {
				t.Fatalf("the first item is %v, want %v", got, model[0])
			}
			if model = model[1:]; q.Len() != len(model) || len(model) == 0 && q.Due() != clock.Never {
				t.Fatalf("%d items are left and due at %d, want %v", q.Len(), q.Due(), model)
			}
		}
	})
}

// A queue that is never empty and does not grow allocates nothing.
func TestSteadyQueuesDoNotAllocate(t *testing.T) {
	var f FIFO[int]
	var q Timed[int]
	for i := range 100 {
		f.Push(i)
		q.Push(clock.Instant(i), i)
	}
	if n := testing.AllocsPerRun(1, func() {
		for range 1000 {
			f.Push(f.Pop())
			q.Push(q.Due()+100, q.Pop())
		}
	}); n != 0 {
		t.Fatalf("%v allocations", n)
	}
}
