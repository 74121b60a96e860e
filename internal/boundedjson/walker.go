package boundedjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/mortarmq/mortarmq/internal/units"
)

// errSyntax ends a walk through a text that is not JSON.
var errSyntax = errors.New("malformed JSON")

var (
	numberType      = reflect.TypeFor[json.Number]()
	rawMessageType  = reflect.TypeFor[json.RawMessage]()
	unmarshalerType = reflect.TypeFor[json.Unmarshaler]()
)

// walker counts the items of a text. It reads valid JSON as package json does.
// It need not notice every syntax error, because package json refuses such a
// text before it allocates.
type walker struct {
	rest    []byte
	lenient bool // unknown fields are skipped
	floats  []wholeFloat
}

// wholeFloat is a number such as 5.0 in a place that takes an integer.
type wholeFloat struct {
	fromEnd, length int // of its text
	digits          string
}

// value walks the next value, which is decoded into a t. If that is a list or
// map it may have limit items, and name is its field.
func (w *walker) value(t reflect.Type, name string, limit int) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind, first := t.Kind(), w.peek(); {
	case kind == reflect.Interface:
		panic("boundedjson: an interface in the target has no bound")
	case first == '[' && (kind == reflect.Slice || kind == reflect.Array) && t != rawMessageType,
		first == '{' && kind == reflect.Map:
		return w.items(name, limit, func([]byte) error { return w.value(t.Elem(), name, DefaultMax) })
	case first == '{' && kind == reflect.Struct && !reflect.PointerTo(t).Implements(unmarshalerType):
		return w.object(fieldsOf(t), name)
	case (first == '-' || '0' <= first && first <= '9') && (reflect.Int <= kind && kind <= reflect.Uint64 || t == numberType):
		w.integer()
		return nil
	}
	// This is a scalar, or raw text, or of a kind that package json refuses.
	w.skip()
	return nil
}

// integer walks a number that is decoded into an integer.
func (w *walker) integer() {
	fromEnd := len(w.rest)
	text := w.skip()
	if !bytes.ContainsAny(text, ".eE") {
		return
	}
	if digits := units.WholeInJSON(string(text)); digits != string(text) {
		w.floats = append(w.floats, wholeFloat{fromEnd, len(text), digits})
	}
}

// withIntegers returns the text that was walked, with the digits of its whole
// floats. A malformed text stays, so that its error names the right byte.
func (w *walker) withIntegers(data []byte) []byte {
	if len(w.floats) == 0 || !json.Valid(data) {
		return data
	}
	out, copied := make([]byte, 0, len(data)), 0
	for _, f := range w.floats {
		start := len(data) - f.fromEnd
		out = append(append(out, data[copied:start]...), f.digits...)
		copied = start + f.length
	}
	return append(out, data[copied:]...)
}

// object walks an object that is decoded into a struct.
func (w *walker) object(fields []field, name string) error {
	var seen []*field
	return w.items(name, DefaultMax, func(quoted []byte) error {
		key := unquote(quoted)
		f := findField(fields, key)
		switch first := w.peek(); {
		case f == nil && w.lenient:
			w.skip()
			return nil
		case f == nil:
			return UnknownFieldError{string(key)}
		case first == '{' || first == '[':
			// Package json merges repeated fields, which would multiply limits.
			if slices.Contains(seen, f) {
				return fmt.Errorf("the field %s is there twice", f.name)
			}
			seen = append(seen, f)
		}
		return w.value(f.typ, f.name, f.limit)
	})
}

// items calls walk at each item of the next list or object. In an object it
// passes the item's key, with its quotes.
func (w *walker) items(name string, limit int, walk func(quoted []byte) error) error {
	isObject := w.take('{')
	end := byte('}')
	if !isObject {
		w.take('[')
		end = ']'
	}
	for n := 0; !w.take(end); n++ {
		if n > 0 && !w.take(',') {
			return errSyntax
		}
		if n == limit {
			return TooManyError{name, limit}
		}
		var key []byte
		if isObject {
			if w.peek() != '"' {
				return errSyntax
			}
			if key = w.skip(); !w.take(':') {
				return errSyntax
			}
		}
		if err := walk(key); err != nil {
			return err
		}
	}
	return nil
}

// peek skips white space, and returns the next byte, or 0 at the end.
func (w *walker) peek() byte {
	for len(w.rest) > 0 {
		if c := w.rest[0]; c != ' ' && c != '\t' && c != '\r' && c != '\n' {
			return c
		}
		w.rest = w.rest[1:]
	}
	return 0
}

// take consumes the next byte if it is c.
func (w *walker) take(c byte) bool {
	if w.peek() != c {
		return false
	}
	w.rest = w.rest[1:]
	return true
}

// skip consumes the next value, and returns its text.
func (w *walker) skip() []byte {
	n := 0
	if first := w.peek(); first == '"' || first == '{' || first == '[' {
		n = enclosedLen(w.rest)
	} else if n = bytes.IndexAny(w.rest, ",]} \t\r\n"); n < 0 {
		n = len(w.rest)
	}
	text := w.rest[:n]
	w.rest = w.rest[n:]
	return text
}

// enclosedLen returns the length of the string, list or object with which data
// begins. If that never ends, it returns the length of data.
func enclosedLen(data []byte) int {
	depth := 0
	for i := 0; i < len(data); i++ {
		switch data[i] {
		case '"':
			i += stringLen(data[i:]) - 1
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
		if depth == 0 {
			return i + 1
		}
	}
	return len(data)
}

// stringLen is enclosedLen for a string. Most bytes of a request are in
// strings, so it jumps from quote to quote.
func stringLen(data []byte) int {
	for end := 1; ; {
		i := bytes.IndexByte(data[end:], '"')
		if i < 0 {
			return len(data)
		}
		end += i + 1
		backslashes := 0
		for data[end-2-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return end
		}
	}
}

// unquote returns the content of a key.
func unquote(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	var key string
	_ = json.Unmarshal(quoted, &key) // a malformed key matches no field
	return []byte(key)
}
