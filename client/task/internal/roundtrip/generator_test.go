package roundtrip

import (
	"fmt"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"time"

	"pgregory.net/rapid"
)

type private struct{ Shown, hidden int }

// leaves has the values of each type that has no generated parts.
var leaves = [][]any{
	{"", "a", "<é\u2028\x00\ufffd", "\xff", "\xed\xa0\x80", "null"},
	{false, true},
	{0, -7, 1 << 30},
	{int64(0), int64(1 << 53), int64(1<<53 + 1), int64(math.MinInt64 + 1)},
	{uint64(1), uint64(math.MaxUint64)},
	{uint8(0), uint8(255)},
	{0.0, math.Copysign(0, -1), 0.1, 1e17, 1.2345678901234567e20, 1e300, 5e-324, math.Inf(1)},
	{float32(0.1), float32(3e18)},
	{time.Time{}, time.Unix(1e9, 1).In(time.FixedZone("", 3600)), time.Unix(0, 0).In(time.FixedZone("", 3208))},
	{big.Int{}, *new(big.Int).Lsh(big.NewInt(3), 100)},
	{private{1, 0}, private{0, 1}},
	{secret("hunter2")},
	{shadowing{base{0}, 1}, shadowing{base{1}, 1}},
	{event{time.Unix(1, 0), ""}, event{time.Unix(1, 0), "a"}},
}

func pick[T any](t *rapid.T, among ...T) T { return among[rapid.IntRange(0, len(among)-1).Draw(t, "")] }

func drawType(t *rapid.T, depth int) reflect.Type {
	kind := reflect.Invalid
	if depth > 0 {
		kind = pick(t, reflect.Invalid, reflect.Struct, reflect.Interface, reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map)
	}
	switch kind {
	case reflect.Interface:
		return reflect.TypeFor[any]()
	case reflect.Pointer:
		return reflect.PointerTo(drawType(t, depth-1))
	case reflect.Slice:
		return reflect.SliceOf(drawType(t, depth-1))
	case reflect.Array:
		return reflect.ArrayOf(2, drawType(t, depth-1))
	case reflect.Map:
		return reflect.MapOf(reflect.TypeOf(pick[any](t, "", int64(0), time.Time{})), drawType(t, depth-1))
	case reflect.Struct:
		var fields []reflect.StructField
		for _, name := range []string{"A", "B", "C"}[:pick(t, 1, 2, 3)] {
			tag := pick(t, "", "a", "A", "-", "'") + pick(t, "", ",omitempty", ",omitzero", ",string")
			fields = append(fields, reflect.StructField{Name: name, Type: drawType(t, depth-1), Tag: reflect.StructTag(`json:"` + tag + `"`)})
		}
		return reflect.StructOf(fields)
	}
	return reflect.TypeOf(pick(t, leaves...)[0])
}

// fill gives v a new value. depth bounds the types in its interfaces.
func fill(t *rapid.T, v reflect.Value, depth int) {
	for _, values := range leaves {
		if reflect.TypeOf(values[0]) == v.Type() {
			v.Set(reflect.ValueOf(pick(t, values...)))
			return
		}
	}
	v.SetZero()
	if isNil(v) && pick(t, false, false, true) {
		return
	}
	draw := func(of reflect.Type, depth int) reflect.Value {
		part := reflect.New(of).Elem()
		fill(t, part, depth)
		return part
	}
	switch v.Kind() {
	case reflect.Interface:
		v.Set(draw(drawType(t, depth), depth-1))
	case reflect.Pointer:
		v.Set(draw(v.Type().Elem(), depth).Addr())
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range pick(t, 0, 1, 2) {
			v.SetMapIndex(draw(v.Type().Key(), depth), draw(v.Type().Elem(), depth))
		}
	case reflect.Struct:
		for _, part := range v.Fields() {
			fill(t, part, depth)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), pick(t, 0, 1, 2), 2))
		fallthrough
	case reflect.Array:
		for _, part := range v.Seq2() {
			fill(t, part, depth)
		}
	}
}

// content is the model of equality: equal values have the same text.
func content(v reflect.Value, isUntyped bool) string {
	if v.CanInterface() {
		switch leaf := v.Interface().(type) {
		case time.Time:
			return leaf.UTC().String()
		case big.Int:
			return "big " + leaf.String()
		}
	}
	var parts []string
	switch kind := v.Kind(); {
	case isNil(v) && (isUntyped || kind == reflect.Pointer || kind == reflect.Interface):
		return "nil"
	case kind == reflect.Interface, kind == reflect.Pointer && isUntyped:
		return content(v.Elem(), true)
	case kind == reflect.Pointer:
		return "&" + content(v.Elem(), false)
	case kind == reflect.Struct:
		for f, part := range v.Fields() {
			if f.Tag != `json:"-"` {
				parts = append(parts, content(part, isUntyped))
			}
		}
		return fmt.Sprint("struct", parts)
	case kind == reflect.Map:
		for key, part := range v.Seq2() {
			parts = append(parts, content(key, isUntyped)+":"+content(part, isUntyped))
		}
		slices.Sort(parts)
		return fmt.Sprint("map", v.Type().Key(), parts)
	case kind == reflect.Slice, kind == reflect.Array:
		for _, part := range v.Seq2() {
			parts = append(parts, content(part, isUntyped))
		}
		return fmt.Sprint(parts)
	case kind == reflect.String:
		return strconv.Quote(v.String())
	case v.CanFloat() && v.Float() == 0: // also -0
		return "0"
	case v.CanFloat():
		return strconv.FormatFloat(v.Float(), 'f', -1, v.Type().Bits())
	}
	return fmt.Sprint(v)
}
