package fingerprint

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

type line struct {
	Price int
	Next  *line
}

// Goal: only a struct that both loses and gains a name in JSON is a rename.
func TestFindRename(t *testing.T) {
	type order struct {
		ID    int `json:"id,omitempty"`
		Lines []line
	}
	type tagged struct {
		Number int `json:"ID"`
		Lines  []*line
	}
	type extended struct {
		order
		Note string
	}
	earlier := FieldsOf(reflect.TypeFor[order]()).JSON
	for now, want := range map[reflect.Type]string{
		reflect.TypeFor[*tagged]():                                     "",
		reflect.TypeFor[extended]():                                    "",
		reflect.TypeFor[struct{ ID int }]():                            "",
		reflect.TypeFor[map[string]any]():                              "",
		reflect.TypeFor[struct{ ID, Items int }]():                     `has lost the field "lines" and gained "items"`,
		reflect.TypeFor[struct{ Lines []struct{ Cost, Next *int } }](): `has lost the field "lines.price" and gained "lines.cost"`,
	} {
		if got := FieldsOf(now).FindRename(earlier); got != want {
			t.Errorf("%v: got %q, want %q", now, got, want)
		}
	}
}

// Goal: the values of each row have one digest, which no other row has.
func TestDigest(t *testing.T) {
	cycle := new(line)
	cycle.Next = cycle
	set := map[int]bool{}
	for n := range 100 {
		set[n] = true
	}
	seen := map[string]bool{}
	for i, row := range [][]any{
		{cycle, strings.Repeat("x", digestBytesMax+1), make([]int, digestNodesMax)},
		{set, maps.Clone(set)},
		{line{Price: 1}, &struct{ Added, Price float64 }{Price: 1}, struct{ line }{line{Price: 1}}},
		{line{Price: 2}},
		{time.Unix(1, 0), time.Unix(1, 0).In(time.FixedZone("", 3600))},
		{time.Unix(2, 0)},
		{[]string{"ab", "c"}},
		{[]string{"a", "bc"}},
		{t.Log, make(chan int)},
	} {
		want := Digest(row[0])
		if seen[want] || (want == "") != (i == 0) || slices.ContainsFunc(row, func(value any) bool { return Digest(value) != want }) {
			t.Errorf("row %d fails, with the digest %q", i, want)
		}
		seen[want] = true
	}
}
