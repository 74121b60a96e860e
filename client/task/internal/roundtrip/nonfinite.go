package roundtrip

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
)

// This file lets NaN and the infinities travel wherever the type is a float.
// JSON has no such numbers, so they are written as text.
//
// This file converts a value twice, with different finite stand-ins, and finds
// their places by the differences. Unlike a reserved number, that cannot
// collide with real data.
//
// The hooks of encoding/json/v2 cannot do this job. One for float64 misses the
// named float types, and one for all types panics at an unexported struct that
// is embedded under a JSON name.

// nonFinite lists the values with their text. A spelling is that text as JSON,
// with an escaped first letter, by which a reader in TypeScript tells the
// number from ordinary text.
var nonFinite = []special{
	{math.NaN(), `"NaN"`, `"\u004eaN"`},
	{math.Inf(1), `"Infinity"`, `"\u0049nfinity"`},
	{math.Inf(-1), `"-Infinity"`, `"-\u0049nfinity"`},
}

type special struct {
	value           float64
	plain, spelling string
}

// depthMax ends the walk through a value that has a cycle.
const depthMax = 1000

// withNonFinite calls marshal, and writes the floats that it has refused.
func withNonFinite(pointer any, marshal func(any) ([]byte, *Loss, error)) ([]byte, *Loss, error) {
	text, loss, refusal := marshal(pointer)
	if _, ok := errors.AsType[*json.UnsupportedValueError](refusal); !ok {
		return text, loss, refusal
	}
	ones, loss, err := marshal(withStandIns(pointer, func(int) int { return 1 }))
	if err != nil { // a cycle, or such a float inside an interface
		return nil, nil, err
	}
	kinds, _, _ := marshal(withStandIns(pointer, func(kind int) int { return 2 + kind }))
	if len(kinds) != len(ones) {
		return nil, nil, refusal
	}
	for i, c := range kinds {
		kind := int(c) - '2'
		switch {
		case c == ones[i]:
			text = append(text, c)
		case ones[i] != '1' || kind < 0 || kind >= len(nonFinite) || i > 0 && ones[i-1] == '"':
			// The field has the tag ",string", or a MarshalJSON varies.
			return nil, nil, refusal
		default:
			text = append(text, nonFinite[kind].spelling...)
		}
	}
	return text, loss, nil
}

// withStandIns returns a pointer to a copy in which standIn has replaced each
// float that is not finite. Its argument is an index of nonFinite.
func withStandIns(pointer any, standIn func(kind int) int) any {
	original := reflect.ValueOf(pointer).Elem()
	own := addressOfCopy(original)
	rewriteFloats(own.Elem(), original, 0, func(f, _ float64) float64 {
		for kind, s := range nonFinite {
			if f == s.value || math.IsNaN(f) && math.IsNaN(s.value) {
				return float64(standIn(kind))
			}
		}
		return f
	})
	return own.Interface()
}

// textOrKey matches a JSON string, with its colon if it is a key.
var textOrKey = regexp.MustCompile(`"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?`)

// Decode is json.Unmarshal, but it also reads NaN and the infinities.
func Decode(text []byte, pointer any) error {
	return readNonFinite(text, pointer, func(text []byte) error { return json.Unmarshal(text, pointer) })
}

// readNonFinite calls decode, which fills in pointer. If that fails, it tries
// again with numbers for the texts of nonFinite that belong to a float.
func readNonFinite(text []byte, pointer any, decode func([]byte) error) error {
	err := decode(text)
	if _, ok := errors.AsType[*json.UnmarshalTypeError](err); !ok || !bytes.Contains(text, []byte(`aN"`)) && !bytes.Contains(text, []byte(`nfinity"`)) {
		return err
	}
	// The candidates are numbered from 1. values has their floats.
	values := map[int]float64{}
	replace := func(standIn func(number int) (int, bool)) []byte {
		number := 0
		return textOrKey.ReplaceAllFunc(text, func(token []byte) []byte {
			kind := slices.IndexFunc(nonFinite, func(s special) bool { return string(token) == s.plain || string(token) == s.spelling })
			if kind < 0 {
				return token
			}
			number++
			values[number] = nonFinite[kind].value
			if n, ok := standIn(number); ok {
				return strconv.AppendInt(nil, int64(n), 10)
			}
			return token
		})
	}
	target := reflect.ValueOf(pointer).Elem()
	probe := func(text []byte) reflect.Value {
		v := reflect.New(target.Type())
		_ = json.Unmarshal(text, v.Interface()) // it skips a number that belongs to a string, and continues
		return v.Elem()
	}
	zeros := probe(replace(func(int) (int, bool) { return 0, true }))
	numbered := probe(replace(func(number int) (int, bool) { return number, true }))

	isFloat := map[int]bool{}
	rewriteFloats(zeros, numbered, 0, func(f, number float64) float64 {
		if f != number {
			isFloat[int(number)] = true
		}
		return f
	})
	target.SetZero()
	if err := decode(replace(func(number int) (int, bool) { return 0, isFloat[number] })); err != nil {
		return err
	}
	restored := 0
	rewriteFloats(target, numbered, 0, func(f, number float64) float64 {
		if f != number && isFloat[int(number)] {
			restored++
			return values[int(number)]
		}
		return f
	})
	if restored != len(isFloat) { // a stand-in must never reach the reader
		return err
	}
	return nil
}

// rewriteFloats sets each declared float in v to the result of change, which
// also gets the float at the same place in twin. It copies pointers, slices and
// maps before it writes through them. It returns false beyond depthMax.
func rewriteFloats(v, twin reflect.Value, depth int, change func(own, twin float64) float64) bool {
	s := shapeOf(v.Type())
	isOpaque := s.readsItself || s.writesItself || !v.CanSet() && v.Kind() != reflect.Struct
	ok := depth < depthMax
	within := func(part, other reflect.Value) {
		ok = ok && rewriteFloats(part, other, depth+1, change)
	}
	switch {
	case !ok, isOpaque, isNil(v), isNil(twin):
	case v.CanFloat():
		v.SetFloat(change(v.Float(), twin.Float()))
	case v.Kind() == reflect.Struct:
		for _, f := range s.fields {
			if !f.isHidden {
				within(v.Field(f.Index[0]), twin.Field(f.Index[0]))
			}
		}
	case v.Kind() == reflect.Pointer:
		v.Set(addressOfCopy(v.Elem()))
		within(v.Elem(), twin.Elem())
	case v.Kind() == reflect.Slice, v.Kind() == reflect.Array:
		if v.Kind() == reflect.Slice {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range min(v.Len(), twin.Len()) {
			within(v.Index(i), twin.Index(i))
		}
	case v.Kind() == reflect.Map:
		own := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, value := range v.Seq2() {
			entry := addressOfCopy(value).Elem()
			if other := twin.MapIndex(key); other.IsValid() {
				within(entry, other)
			}
			own.SetMapIndex(key, entry)
		}
		v.Set(own)
	}
	return ok
}

func addressOfCopy(v reflect.Value) reflect.Value {
	pointer := reflect.New(v.Type())
	pointer.Elem().Set(v)
	return pointer
}
