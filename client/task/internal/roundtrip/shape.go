package roundtrip

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// shape caches how encoding/json treats a type, because finding that out
// through reflection is slow.
type shape struct {
	writesItself, readsItself bool
	isTime, holdsInterface    bool
	// isIrregular says that encoding/json may skip an exported field.
	isIrregular bool
	fields      []field // the fields of a struct that are expected to survive a round trip
	// key and elem return the shapes of the key and element types. They are
	// lazy, because a type may contain itself.
	key, elem func() *shape
}

type field struct {
	reflect.StructField
	isHidden bool // it is unexported, so encoding/json ignores it
	shape    func() *shape
}

var shapes sync.Map // *shape by reflect.Type

func shapeOf(t reflect.Type) *shape {
	if s, ok := shapes.Load(t); ok {
		return s.(*shape)
	}
	isNumber := t == reflect.TypeFor[json.Number]() // it has such methods, but is compared as a number
	s := &shape{
		writesItself:   implements[json.Marshaler](t) || implements[jsonv2.MarshalerTo](t) && !isNumber || implements[encoding.TextMarshaler](t),
		readsItself:    DecodesItself(t) && !isNumber,
		isTime:         t == reflect.TypeFor[time.Time](),
		holdsInterface: holdsInterface(t, map[reflect.Type]bool{}),
	}
	switch t.Kind() {
	case reflect.Struct:
		s.fields = fieldsOf(t)
		s.isIrregular = !hasRegularFields(t, map[string]bool{})
	case reflect.Map:
		s.key, s.elem = lazyShape(t.Key()), lazyShape(t.Elem())
	case reflect.Pointer, reflect.Slice, reflect.Array:
		s.elem = lazyShape(t.Elem())
	}
	shapes.Store(t, s)
	return s
}

func lazyShape(t reflect.Type) func() *shape {
	return sync.OnceValue(func() *shape { return shapeOf(t) })
}

// DecodesItself reports whether encoding/json leaves the decoding of t to one
// of its methods.
func DecodesItself(t reflect.Type) bool {
	return implements[json.Unmarshaler](t) || implements[jsonv2.UnmarshalerFrom](t) || implements[encoding.TextUnmarshaler](t)
}

func implements[Interface any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[Interface]())
}

func holdsInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Struct:
		return slices.ContainsFunc(fieldsOf(t), func(f field) bool { return !f.isHidden && holdsInterface(f.Type, seen) })
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return holdsInterface(t.Elem(), seen)
	}
	return t.Kind() == reflect.Interface
}

func fieldsOf(t reflect.Type) (fields []field) {
	// Ignore the unexported fields of a Protocol Buffers message. They are
	// caches, and users cannot add a json:"-" tag to generated code.
	isGenerated := implements[interface{ ProtoMessage() }](t)
	for f := range t.Fields() {
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		promotes := f.Anonymous && inner.Kind() == reflect.Struct
		isHidden := !f.IsExported() && !promotes
		isLock := inner == reflect.TypeFor[sync.Mutex]() || inner == reflect.TypeFor[sync.RWMutex]()
		if f.Tag.Get("json") == "-" || isLock || isHidden && isGenerated {
			continue
		}
		fields = append(fields, field{f, isHidden, lazyShape(f.Type)})
	}
	return fields
}

var regularTag = regexp.MustCompile(`^[\w-]*(,omitempty|,omitzero)*$`)

// hasRegularFields reports whether each field has a name of its own in JSON,
// and is omitted only when it is empty.
func hasRegularFields(t reflect.Type, names map[string]bool) bool {
	for _, f := range fieldsOf(t) {
		tag := f.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		name = cmp.Or(name, f.Name)
		switch {
		case f.isHidden:
		case f.Anonymous:
			if tag != "" || f.Type.Kind() != reflect.Struct || shapeOf(f.Type).writesItself || !hasRegularFields(f.Type, names) {
				return false
			}
		case names[name], !regularTag.MatchString(tag), strings.Contains(options, "omitzero") && definesZero(f.Type):
			return false
		default:
			names[name] = true
		}
	}
	return true
}

func definesZero(t reflect.Type) bool {
	type zeroer interface{ IsZero() bool }
	return t != reflect.TypeFor[time.Time]() && (implements[zeroer](t) || t.Implements(reflect.TypeFor[zeroer]()))
}
