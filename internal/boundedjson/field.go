package boundedjson

import (
	"bytes"
	"cmp"
	"reflect"
	"strconv"
	"sync"

	"github.com/mortarmq/mortarmq/internal/jsontype"
)

// field is a field of a struct, as package json sees it.
type field struct {
	name  string
	typ   reflect.Type
	limit int
}

var fieldCache sync.Map // from reflect.Type to []field

// fieldsOf returns the JSON fields of the struct type t, including the fields
// of embedded structs.
func fieldsOf(t reflect.Type) []field {
	if cached, ok := fieldCache.Load(t); ok {
		return cached.([]field)
	}
	var fields []field
	for _, f := range jsontype.Members(t) {
		limit, err := strconv.Atoi(cmp.Or(f.Tag.Get("max"), strconv.Itoa(DefaultMax)))
		if err != nil {
			panic("boundedjson: the tag max of " + f.Name + " is no number")
		}
		fields = append(fields, field{f.Key, f.Type, limit})
	}
	fieldCache.Store(t, fields)
	return fields
}

// findField returns the field for a key, or nil. Like package json, it prefers
// an exact match and otherwise ignores case.
func findField(fields []field, key []byte) *field {
	for i := range fields {
		if fields[i].name == string(key) {
			return &fields[i]
		}
	}
	for i := range fields {
		if bytes.EqualFold([]byte(fields[i].name), key) {
			return &fields[i]
		}
	}
	return nil
}
