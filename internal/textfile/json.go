package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/tailscale/hujson"
)

// bracketsMax limits the opening brackets and braces in a file, and so the
// parser's recursion depth. The largest valid users file has a quarter as many.
const bracketsMax = 1 << 17

// Value is a value in a JSON file.
type Value struct {
	tree *hujson.Value
	text []byte // the file as standard JSON; the offsets in tree refer to it
}

// Member is a name and a value of an object.
type Member struct {
	Name string
	Value
}

// ParseJSON parses a JSON file, which may have comments and trailing commas.
// The message of a syntax error begins with the line number.
func ParseJSON(data []byte) (Value, error) {
	text, err := Decode(data)
	if err != nil {
		return Value{}, err
	}
	text = bytes.Clone(text) // the parser overwrites comments
	// The parser requires a newline after a comment on the last line.
	text = append(bytes.TrimRight(text, " \t\n"), '\n')
	switch {
	case len(text) == 1:
		return Value{}, errors.New("line 1: the file is empty")
	case bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > bracketsMax:
		return Value{}, fmt.Errorf("has more than %d lists and objects", bracketsMax)
	}
	tree, err := hujson.Parse(text)
	if err != nil {
		return Value{}, syntaxError(err, text)
	}
	tree.Standardize()
	return Value{&tree, tree.Pack()}, nil
}

// syntaxError rewrites an error of the parser as "line N: cause". The parser
// provides the line number only in its message text.
func syntaxError(err error, text []byte) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("line %d: the file ends too early: a bracket or a quote is not closed", bytes.Count(text, []byte("\n")))
	}
	line, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "hujson: "), ",")
	cause := errors.Unwrap(err).Error()
	switch {
	case strings.HasPrefix(cause, "invalid literal"): // the literal may be a token, so do not quote it (invariant 4)
		cause = "invalid value: text needs double quotes and doubled backslashes; true and false are in lower case"
	case strings.HasPrefix(cause, "invalid character '#'"):
		cause += ": a comment begins with //"
	}
	return fmt.Errorf("%s: %s", line, cause)
}

// JSON returns the value as standard JSON.
func (v Value) JSON() []byte { return v.text[v.tree.StartOffset:v.tree.EndOffset] }

// Line returns the number of the line on which the value begins, counted from
// 1. Each call scans the text before the value.
func (v Value) Line() int { return v.LineAt(0) }

// LineAt is like Line, for the byte at an offset in JSON().
func (v Value) LineAt(offset int64) int {
	return 1 + bytes.Count(v.text[:v.tree.StartOffset+int(offset)], []byte("\n"))
}

// Members returns an object's members in file order, including members with
// duplicate names. ok is false if the value is not an object.
func (v Value) Members() (members []Member, ok bool) {
	object, ok := v.tree.Value.(*hujson.Object)
	if !ok {
		return nil, false
	}
	for i := range object.Members {
		m := &object.Members[i]
		members = append(members, Member{m.Name.Value.(hujson.Literal).String(), Value{&m.Value, v.text}})
	}
	return members, true
}

// Elements returns the elements of a JSON array. ok is false if the value is
// not an array.
func (v Value) Elements() (elements []Value, ok bool) {
	list, ok := v.tree.Value.(*hujson.Array)
	if !ok {
		return nil, false
	}
	for i := range list.Elements {
		elements = append(elements, Value{&list.Elements[i], v.text})
	}
	return elements, true
}
