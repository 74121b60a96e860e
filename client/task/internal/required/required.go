// Package required finds a field that encoding/json has left at its zero value
// because the JSON lacks it.
//
// A field is required unless it is a pointer, slice, map or interface, or has
// the option omitzero or omitempty. A type that decodes itself is not searched.
package required

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/client/task/internal/roundtrip"
)

// Check returns an error if data, from which v was decoded, lacks a required
// field or has null for it.
func Check(data []byte, v reflect.Value) error {
	s := search{data: data}
	return s.visit(v)
}

// search walks a decoded value. It parses the JSON again only when it meets a
// required field that is zero, since any other field must have been present.
type search struct {
	data   []byte
	parsed any
	path   []string
}

func (s *search) visit(v reflect.Value) error {
	switch v.Kind() {
	case reflect.Pointer:
		return s.visit(v.Elem())
	case reflect.Struct:
		return s.visitFields(v)
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && mayHaveFields(v.Type().Elem()); i++ {
			if err := s.visitPart(strconv.Itoa(i), v.Index(i), false); err != nil {
				return err
			}
		}
	case reflect.Map:
		for item := v.MapRange(); mayHaveFields(v.Type().Elem()) && item.Next(); {
			if err := s.visitPart(fmt.Sprint(item.Key()), item.Value(), false); err != nil {
				return err
			}
		}
	default:
	}
	return nil
}

func (s *search) visitFields(v reflect.Value) error {
	for _, f := range fieldsOf(v.Type()) {
		var err error
		switch part := v.Field(f.index); {
		case f.name == "":
			err = s.visit(part)
		case f.isRequired || !part.IsZero():
			err = s.visitPart(f.name, part, f.isRequired)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *search) visitPart(name string, v reflect.Value, isRequired bool) error {
	s.path = append(s.path, name)
	if isRequired && v.IsZero() && s.isMissing(roundtrip.DecodesItself(v.Type())) {
		return fmt.Errorf("it lacks the field %.200q: if that is optional, make it a pointer, or give it the option omitzero", strings.Join(s.path, "."))
	}
	err := s.visit(v)
	s.path = s.path[:len(s.path)-1]
	return err
}

// isMissing reports whether the JSON has nothing at s.path. A type that decodes
// itself may have a meaning for null.
func (s *search) isMissing(allowsNull bool) bool {
	if s.parsed == nil && json.Unmarshal(s.data, &s.parsed) != nil {
		return false
	}
	node, last := s.parsed, len(s.path)-1
	for _, name := range s.path[:last] {
		var ok bool
		if node, ok = partOf(node, name); !ok {
			return false // a map's key has another text in JSON
		}
	}
	node, ok := partOf(node, s.path[last])
	return !ok || node == nil && !allowsNull
}

func partOf(node any, name string) (any, bool) {
	if list, ok := node.([]any); ok {
		i, err := strconv.Atoi(name)
		if err != nil || i >= len(list) {
			return nil, false
		}
		return list[i], true
	}
	object, _ := node.(map[string]any)
	if part, ok := object[name]; ok {
		return part, true
	}
	for key, part := range object {
		if strings.EqualFold(key, name) { // as encoding/json matches names
			return part, true
		}
	}
	return nil, false
}

type field struct {
	index      int
	name       string // "" for an embedded struct, whose fields belong to the outer one
	isRequired bool
}

var fieldsByType sync.Map

func fieldsOf(t reflect.Type) []field {
	if known, ok := fieldsByType.Load(t); ok {
		return known.([]field)
	}
	var fields []field
	for i := 0; i < t.NumField() && !roundtrip.DecodesItself(t); i++ {
		f := t.Field(i)
		tag := f.Tag.Get("json")
		words := strings.Split(tag, ",")
		isStruct := f.Type.Kind() == reflect.Struct || f.Type.Kind() == reflect.Pointer && f.Type.Elem().Kind() == reflect.Struct
		isOptional := slices.Contains(words[1:], "omitzero") || slices.Contains(words[1:], "omitempty") || slices.Contains(nilable, f.Type.Kind())
		switch {
		case tag == "-":
		case f.Anonymous && words[0] == "" && isStruct:
			fields = append(fields, field{index: i})
		case f.IsExported():
			fields = append(fields, field{i, cmp.Or(words[0], f.Name), !isOptional})
		}
	}
	fieldsByType.Store(t, fields)
	return fields
}

var nilable = []reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}

func mayHaveFields(t reflect.Type) bool {
	return slices.Contains([]reflect.Kind{reflect.Struct, reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, t.Kind())
}
