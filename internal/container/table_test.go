package container

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: a Table is an ordered map, and what it has frozen never changes.
func TestTableAgainstMap(t *testing.T) {
	testtime.SampleChecks(t)
	type wide [100]int // so that a block has few rows
	rapid.Check(t, func(t *rapid.T) {
		var table Table[wide]
		var frozen [][]Row[wide]
		var wasFrozen []Row[wide]
		model, changes := map[uint64]wide{}, 0
		some := func(change func(key uint64)) func(*rapid.T) {
			return func(t *rapid.T) {
				first := rapid.Uint64Range(0, 60).Draw(t, "first")
				for i := range rapid.Uint64Range(1, 15).Draw(t, "keys") {
					change(first + i)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"set": some(func(key uint64) {
				changes++
				model[key] = wide{changes}
				table.Set(Pair{key, 0}, model[key])
			}),
			"delete": some(func(key uint64) {
				delete(model, key)
				table.Delete(Pair{key, 0})
			}),
			"freeze": func(*rapid.T) {
				frozen = table.Freeze()
				wasFrozen = slices.Concat(frozen...)
			},
			"": func(t *rapid.T) {
				var keys []uint64
				var from Pair
				for key, value := range table.From(from) {
					got, _ := table.Get(key)
					if next, _ := table.Ceiling(from); next.Key != key || got != value || value != model[key.Key] {
						t.Fatalf("key %d has another value, or does not follow %v", key.Key, from)
					}
					keys, from = append(keys, key.Key), Pair{key.Key, 1}
				}
				if want := slices.Sorted(maps.Keys(model)); !slices.Equal(keys, want) || table.Len() != len(want) || table.LastKey().Key != from.Key {
					t.Fatalf("it has %v, want %v", keys, want)
				}
				if !slices.Equal(slices.Concat(frozen...), wasFrozen) {
					t.Fatal("frozen rows have changed")
				}
			},
		})
	})
}
