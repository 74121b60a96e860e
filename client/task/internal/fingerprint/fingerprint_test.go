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

// Goal: stored digests stay valid, also for the fields that encoding/json
// chooses or names in another way.
func TestStoredDigests(t *testing.T) {
	type inner struct {
		Covered int `json:"other"`
		Twin    int `json:"same"`
	}
	type named struct{ Lost int }
	type outer struct {
		inner
		named   `json:"named"`
		Covered int
		Same    int  `json:"same"`
		Flat    line `json:",embed"`
		//lint:ignore SA5008 users may have such a tag
		Malformed int `json:"it's"`
		//lint:ignore SA5008 users may have such a tag
		Dash     int `json:"-,"`
		Excluded int `json:"-"`
	}
	const want = `[{"-":-1,"covered":-1,"flat":1,"it's":-1,"same":-1},{"next":1,"price":-1}]`
	if got := FieldsOf(reflect.TypeFor[outer]()); string(got.JSON) != want || got.Digest != "680953b8f6a92e4b" {
		t.Errorf("got %s with the digest %s", got.JSON, got.Digest)
	}
	if got := Digest(outer{inner{1, 2}, named{3}, 4, 5, line{Price: 6}, 7, 8, 9}); got != "33dabaf0ff62cd3b" {
		t.Errorf("got the digest %s", got)
	}
}
