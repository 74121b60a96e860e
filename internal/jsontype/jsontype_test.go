package jsontype

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"
)

// drawStruct returns a struct whose names are likely to collide. Its fields
// have the types in parts, to which it adds the new struct.
func drawStruct(t *rapid.T, parts *[]reflect.Type) reflect.Type {
	var fields []reflect.StructField
	for _, name := range rapid.Permutation([]string{"A", "B", "C", "D"}).Draw(t, "names")[:3] {
		tag := rapid.SampledFrom([]string{"", "", "", "A", "B", "a", "-", "'", "B'c", "1'", "é b"}).Draw(t, "name") +
			rapid.SampledFrom([]string{"", "", ",", ",omitempty", ",embed", ",omitzero,embed ", ", embed"}).Draw(t, "options")
		part, isEmbedded := rapid.SampledFrom(*parts).Draw(t, "type"), rapid.Bool().Draw(t, "embedded")
		fields = append(fields, reflect.StructField{Name: name, Type: part, Tag: reflect.StructTag(`json:"` + tag + `"`), Anonymous: isEmbedded})
	}
	made := reflect.StructOf(fields)
	*parts = append(*parts, made, reflect.PointerTo(made))
	return made
}

// number gives each integer in v another value.
func number(v reflect.Value, last *int64) {
	switch {
	case v.Kind() == reflect.Struct:
		for _, part := range v.Fields() {
			number(part, last)
		}
	case !v.CanSet():
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		number(v.Elem(), last)
	case v.CanInt():
		*last++
		v.SetInt(*last)
	}
}

// write encodes a value of structs and integers with the help of Members.
func write(v reflect.Value) string {
	if v = reflect.Indirect(v); v.CanInt() {
		return fmt.Sprint(v.Int())
	}
	var parts []string
	for _, f := range Members(v.Type()) {
		parts = append(parts, fmt.Sprintf("%q:%s", f.Key, write(v.FieldByIndex(f.Index))))
	}
	return "{" + strings.Join(parts, ",") + "}"
}

func checkMembers(t rapid.TB, of reflect.Type) {
	v := reflect.New(of)
	number(v.Elem(), new(int64))
	if want, err := json.Marshal(v.Interface()); err != nil || write(v) != string(want) {
		t.Fatalf("%v\n got %s\nwant %s, %v", of, write(v), want, err)
	}
}

// Goal: for any struct, Members has the fields and keys that package json
// writes, in the same order.
func TestMembersAgreeWithJSON(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		parts := []reflect.Type{reflect.TypeFor[int]()}
		for range 4 {
			checkMembers(t, drawStruct(t, &parts))
		}
	})
}

// Goal: the same holds for the declarations that reflection cannot make.
func TestMembersOfDeclaredTypes(t *testing.T) {
	type count int
	type promoted struct{ A, b int }
	type named struct{ C int }
	type ring struct {
		*ring
		promoted
		count
		named `json:"n"`
		Rest  map[string]int `json:",embed"`
	}
	checkMembers(t, reflect.TypeOf(ring{ring: nil, promoted: promoted{b: 0}, count: 0}))
}

type (
	appender struct{}
	streamer struct{}
)

func (appender) AppendText(b []byte) ([]byte, error) { return append(b, "own"...), nil }
func (*streamer) MarshalJSONTo(e *jsontext.Encoder) error {
	return e.WriteToken(jsontext.String("own"))
}
func (*streamer) UnmarshalJSONFrom(d *jsontext.Decoder) error { return d.SkipValue() }

// Goal: the methods that count are those that package json calls.
func TestOwnEncodings(t *testing.T) {
	for _, pointer := range []any{new(appender), new(streamer), new(struct{})} {
		of := reflect.TypeOf(pointer).Elem()
		text, _ := json.Marshal(pointer)
		got := []bool{EncodesItself(of), DecodesItself(of)}
		if want := []bool{string(text) == `"own"`, json.Unmarshal([]byte(`"own"`), pointer) == nil}; !slices.Equal(got, want) {
			t.Errorf("%v: got %v, want %v", of, got, want)
		}
	}
}
