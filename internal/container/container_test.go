package container

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: a FIFO does what a slice does, and forgets what has left.
func TestFIFOAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var q FIFO[int]
		var model []int
		for i := range rapid.IntRange(0, 300).Draw(t, "steps") {
			switch step := rapid.IntRange(0, 20).Draw(t, "step"); {
			case step == 20:
				model = model[:rapid.IntRange(0, len(model)).Draw(t, "kept")]
				q.Keep(len(model))
			case step%2 == 0 || len(model) == 0:
				q.Push(i + 1)
				model = append(model, i+1)
			default:
				first := *q.First()
				if got := q.Pop(); first != model[0] || got != first {
					t.Fatalf("First is %d and Pop %d, want %d", first, got, model[0])
				}
				model = model[1:]
			}

			if q.Len() != len(model) || q.Empty() != (len(model) == 0) || !slices.Equal(q.All(), model) {
				t.Fatalf("the queue has %v, want %v", q.All(), model)
			}
			kept := slices.DeleteFunc(slices.Clone(q.items[:cap(q.items)]), func(v int) bool { return v == 0 })
			if !slices.Equal(kept, model) {
				t.Fatalf("the memory has %v, want %v", kept, model)
			}
		}
	})
}

type item struct {
	link      Link[item]
	key       int
	heapIndex int
}

// Goal: a List does what a slice does, in both directions.
func TestListAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var l List[item]
		var items [8]item
		var model []*item
		for _, n := range rapid.SliceOfN(rapid.IntRange(0, len(items)-1), 0, 100).Draw(t, "items") {
			it := &items[n]
			at := slices.Index(model, it)
			switch {
			case it.link.Linked() != (at >= 0):
				t.Fatalf("item %d is at %d, and Linked is %v", n, at, it.link.Linked())
			case at >= 0:
				l.Remove(&it.link)
				model = slices.Delete(model, at, at+1)
			case rapid.Bool().Draw(t, "front"):
				l.PushFront(&it.link, it)
				model = slices.Insert(model, 0, it)
			default:
				l.PushBack(&it.link, it)
				model = append(model, it)
			}

			var forward, backward []*item
			for it := l.Front(); it != nil; it = it.link.Next() {
				forward = append(forward, it)
			}
			for it := l.Back(); it != nil; it = it.link.Prev() {
				backward = slices.Insert(backward, 0, it)
			}
			if l.Len() != len(model) || !slices.Equal(forward, model) || !slices.Equal(backward, model) {
				t.Fatalf("%d items, forward %v, backward %v, want %v", l.Len(), forward, backward, model)
			}
		}
	})
}

// Goal: a misuse of a List panics before it breaks a list.
func TestListMisuse(t *testing.T) {
	var l, other List[item]
	var linked, free item
	l.PushBack(&linked.link, &linked)
	for i, misuse := range []func(){
		func() { l.PushBack(&linked.link, &linked) },
		func() { l.Remove(&free.link) },
		func() { other.Remove(&linked.link) },
	} {
		func() {
			defer func() {
				if recover() == nil || l.Len() != 1 || other.Len() != 0 {
					t.Errorf("misuse %d is not refused", i)
				}
			}()
			misuse()
		}()
	}
}

type byKey struct{}

func (byKey) Before(a, b **item) bool    { return (*a).key < (*b).key }
func (byKey) Moved(it **item, index int) { (*it).heapIndex = index }

// Goal: a Heap has the items of a set, a smallest one first, and each knows its
// index.
func TestHeapAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var h Heap[*item]
		var model []*item
		key := rapid.IntRange(0, 20)
		for range rapid.IntRange(0, 200).Draw(t, "steps") {
			if len(model) == 0 || rapid.Bool().Draw(t, "push") {
				it := &item{key: key.Draw(t, "key"), heapIndex: -1}
				h.Push(it, byKey{})
				model = append(model, it)
			} else if at := rapid.IntRange(0, len(model)-1).Draw(t, "at"); rapid.Bool().Draw(t, "change") {
				model[at].key = key.Draw(t, "key")
				h.Fix(model[at].heapIndex, byKey{})
			} else {
				if got := h.Remove(model[at].heapIndex, byKey{}); got != model[at] {
					t.Fatalf("%v is removed, want %v", got, model[at])
				}
				model = slices.Delete(model, at, at+1)
			}

			if len(h) != len(model) {
				t.Fatalf("%d items, want %d", len(h), len(model))
			}
			for _, it := range model {
				if h[it.heapIndex] != it || it.key < h[0].key || it.key < h[(it.heapIndex-1)/2].key {
					t.Fatalf("the item with key %d is wrong at %d", it.key, it.heapIndex)
				}
			}
		}
	})
}

// Goal: a TokenBucket does what a counter does that gains a token with each
// tick.
func TestTokenBucketAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var b TokenBucket
		var now clock.Instant
		burst := clock.Duration(rapid.IntRange(1, 20).Draw(t, "burst"))
		tokens := burst
		for range rapid.IntRange(0, 100).Draw(t, "steps") {
			for range rapid.IntRange(0, 12).Draw(t, "ticks") {
				now = now.Add(1)
				tokens = min(burst, tokens+1)
			}

			cost := clock.Duration(rapid.IntRange(0, 12).Draw(t, "cost"))
			if rapid.Bool().Draw(t, "charge") {
				b.Charge(now, cost)
				tokens -= cost
			} else if took := b.Take(now, cost, burst); took != (cost <= tokens) {
				t.Fatalf("Take of %d from %d tokens is %v", cost, tokens, took)
			} else if took {
				tokens -= cost
			}
			if left := burst - b.Used(now); left != tokens {
				t.Fatalf("%d tokens are left, want %d", left, tokens)
			}
		}
	})
}

// Goal: containers that are never empty and do not grow allocate nothing.
func TestSteadyStateDoesNotAllocate(t *testing.T) {
	var f FIFO[int]
	var l List[item]
	var h Heap[*item]
	for i := range 100 {
		it := &item{key: i}
		f.Push(i)
		l.PushBack(&it.link, it)
		h.Push(it, byKey{})
	}
	if n := testing.AllocsPerRun(1, func() {
		for range 1000 {
			f.Push(f.Pop())
			it := h.Remove(0, byKey{})
			it.key += 100
			h.Push(it, byKey{})
			l.Remove(&it.link)
			l.PushBack(&it.link, it)
		}
	}); n != 0 {
		t.Fatalf("%v allocations", n)
	}
}

// Goal: Deadlines does what a map from slots to their lowest instants does.
func TestDeadlinesAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var d Deadlines
		model := map[uint32]clock.Instant{}
		earliest := clock.Never
		for range rapid.IntRange(0, 200).Draw(t, "steps") {
			slot := rapid.Uint32Range(0, 15).Draw(t, "slot")
			at := clock.Instant(rapid.IntRange(0, 30).Draw(t, "at"))
			switch rapid.IntRange(0, 4).Draw(t, "step") {
			case 3:
				d.Remove(slot)
				delete(model, slot)
			case 4:
				due, ok := d.Due(at)
				if dueAt, had := model[due]; ok != (earliest <= at) || ok && (!had || dueAt != earliest) {
					t.Fatalf("Due(%d) is %d, %v; the model has %v", at, due, ok, model)
				}
				if ok {
					delete(model, due)
				}
			default:
				d.Lower(slot, at)
				if before, ok := model[slot]; !ok || at < before {
					model[slot] = at
				}
			}

			earliest = clock.Never
			for _, at := range model {
				earliest = min(earliest, at)
			}
			if d.Len() != len(model) || d.Earliest() != earliest {
				t.Fatalf("%d slots, the first at %d; the model has %v", d.Len(), d.Earliest(), model)
			}
		}
	})
}

// Goal: a PairSet is a sorted list while it grows and shrinks, its memory
// shrinks with it, and what was frozen stays as it was.
func TestPairSet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var s PairSet
	var want []Pair
	has := map[uint64]bool{}
	for round := range 60 {
		frozen := PairSet{blocks: s.Freeze()}
		for range 1000 {
			switch key := r.Uint64N(4000); {
			case round >= 30 || round < 10 && r.IntN(3) == 0:
				s.Remove(Pair{key, 7})
				delete(has, key)
			case !has[key]:
				s.Add(Pair{key, 7})
				has[key] = true
			}
		}
		if !slices.Equal(slices.Collect(frozen.From(0)), want) {
			t.Fatalf("round %d: frozen blocks have changed", round)
		}
		keys, key, room := slices.Sorted(maps.Keys(has)), r.Uint64N(4000), 0
		want = want[:0]
		for _, k := range keys {
			want = append(want, Pair{k, 7})
		}
		below, _ := slices.BinarySearch(keys, key)
		gap := key
		for has[gap] {
			gap++
		}
		if !slices.Equal(slices.Collect(s.From(key)), want[below:]) || s.CountFrom(key) != len(keys)-below || s.Gap(key) != gap {
			t.Fatalf("round %d, from %d: %d of %d, gap %d", round, key, s.CountFrom(key), s.Len(), s.Gap(key))
		}
		for _, b := range s.blocks {
			room += cap(b.Pairs)
		}
		if room > 3*s.Len()+BlockMax || len(s.blocks) > 2+s.Len()/(BlockMax/8) {
			t.Fatalf("round %d: %d pairs in %d blocks for %d", round, s.Len(), len(s.blocks), room)
		}
	}
}

// Goal: a slab is a map from numbers to items, Next finds exactly the allocated
// ones, and pages without items have no memory, but for one.
func TestSlab(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(t *rapid.T) {
		var s Slab[uint64]
		var live []uint32
		want := map[uint32]uint64{}
		for step := range uint64(rapid.IntRange(1, 20).Draw(t, "steps")) {
			n := rapid.IntRange(1, 3000).Draw(t, "n")
			switch rapid.IntRange(0, 2).Draw(t, "what") {
			case 0: // free from anywhere
				for range min(n, len(live)) {
					at := n * 7919 % len(live)
					s.Put(live[at])
					delete(want, live[at])
					live[at] = live[len(live)-1]
					live = live[:len(live)-1]
				}
			default:
				for range n {
					i, item := s.Get()
					if i == 0 || want[i] != 0 || item != s.At(i) {
						t.Fatalf("item %d is in use", i)
					}
					*item = step + 1
					want[i] = step + 1
					live = append(live, i)
				}
			}
			all := slices.Sorted(slices.Values(live))
			at := s.Next(1, s.Top())
			for _, i := range all {
				if at != i || *s.At(i) != want[i] {
					t.Fatalf("item %d, want %d", at, i)
				}
				at = s.Next(i+1, s.Top())
			}
			if at != s.Top() || s.count != len(all) {
				t.Fatalf("%d is too much, %d counted of %d", at, s.count, len(all))
			}
			empty := 0
			for _, p := range s.pages {
				if p.items != nil && p.count == 0 {
					empty++
				}
			}
			if empty > 1 {
				t.Fatalf("%d pages are kept", empty)
			}
		}
	})
}
