package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/tailscale/hujson"
)

// bracketsMax bounds the recursion of the parser. The largest users file has a
// quarter as many.
const bracketsMax = 1 << 17

// Value is a value in a JSON file.
type Value struct {
	tree *hujson.Value
	file *jsonFile
}

type jsonFile struct {
	text    []byte // standard JSON, with the offsets of the tree
	notUTF8 bool
}

// Member is a name and a value of an object.
type Member struct {
	Name string
	Value
}

// ParseJSON parses a file of JSON, which may have comments and trailing commas.
// An error about the syntax begins with the line.
func ParseJSON(data []byte) (Value, error) {
	text := bytes.Clone(Decode(data)) // the parser overwrites comments
	file := &jsonFile{notUTF8: !utf8.Valid(text)}
	if file.notUTF8 { // the parser would refuse a comment in Latin-1
		text = []byte(string(bytes.Runes(text)))
	}
	// The parser wants a newline behind a comment.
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
	file.text = tree.Pack()
	return Value{&tree, file}, nil
}

// syntaxError rewrites an error of the parser, which has its line only as text.
func syntaxError(err error, text []byte) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("line %d: the file ends too early: a bracket or a quote is not closed", bytes.Count(text, []byte("\n")))
	}
	line, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "hujson: "), ",")
	cause := errors.Unwrap(err).Error()
	switch {
	case strings.HasPrefix(cause, "invalid literal"): // invariant 4
		cause = "invalid value: text needs double quotes and doubled backslashes; true and false are in lower case"
	case strings.HasPrefix(cause, "invalid character '#'"):
		cause += ": a comment begins with //"
	}
	return fmt.Errorf("%s: %s", line, cause)
}

// JSON returns the value as standard JSON.
func (v Value) JSON() []byte { return v.file.text[v.tree.StartOffset:v.tree.EndOffset] }

// Line returns the line on which the value begins, from 1. It reads the file up
// to there.
func (v Value) Line() int { return 1 + bytes.Count(v.file.text[:v.tree.StartOffset], []byte("\n")) }

// IsUTF8 reports whether the value was UTF-8. If not, it has U+FFFD in place of
// the other bytes.
func (v Value) IsUTF8() bool {
	return !v.file.notUTF8 || !bytes.ContainsRune(v.JSON(), utf8.RuneError)
}

// Members returns the members in their order, with repeated names. ok is false
// if the value is no object.
func (v Value) Members() (members []Member, ok bool) {
	object, ok := v.tree.Value.(*hujson.Object)
	if !ok {
		return nil, false
	}
	for i := range object.Members {
		m := &object.Members[i]
		members = append(members, Member{m.Name.Value.(hujson.Literal).String(), Value{&m.Value, v.file}})
	}
	return members, true
}

// Elements returns the elements. ok is false if the value is no list.
func (v Value) Elements() (elements []Value, ok bool) {
	list, ok := v.tree.Value.(*hujson.Array)
	if !ok {
		return nil, false
	}
	for i := range list.Elements {
		elements = append(elements, Value{&list.Elements[i], v.file})
	}
	return elements, true
}
