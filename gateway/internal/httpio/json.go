package httpio

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrNotText is the error for JSON whose strings are not Unicode. Package json
// would replace such bytes without a word.
var ErrNotText = errors.New("the body is not UTF-8, or has half of a surrogate pair")

// UnknownFieldError is the error for a field that the target does not have.
type UnknownFieldError struct{ Name string }

func (e UnknownFieldError) Error() string { return fmt.Sprintf("unknown field %.100q", e.Name) }

// DecodeJSON decodes one value. Its errors are written for the caller.
func DecodeJSON(data []byte, into any) error {
	if err := CheckText(data); err != nil {
		return err
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return Explain(err)
	}
	if len(bytes.TrimSpace(data[dec.InputOffset():])) > 0 {
		return fmt.Errorf("the JSON ends at byte %d, and more follows", dec.InputOffset())
	}
	return nil
}

// CheckText returns ErrNotText or nil.
func CheckText(data []byte) error {
	if !utf8.Valid(data) {
		return ErrNotText
	}
	for {
		i := bytes.IndexByte(data, '\\')
		if i < 0 || i+1 == len(data) {
			return nil
		}
		first := escapedRune(data[i:])
		if !utf16.IsSurrogate(first) {
			data = data[i+2:]
			continue
		}
		if utf16.DecodeRune(first, escapedRune(data[i+6:])) == utf8.RuneError {
			return ErrNotText
		}
		data = data[i+12:]
	}
}

// escapedRune returns the value of a \uXXXX at the start of data, or 0.
func escapedRune(data []byte) rune {
	if len(data) < 6 || data[0] != '\\' || data[1] != 'u' {
		return 0
	}
	n, _ := strconv.ParseUint(string(data[2:6]), 16, 16) // the decoder refuses a bad one
	return rune(n)
}

// Explain rewrites an error of package json without the names of Go.
func Explain(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		// The path has the names of embedded structs, too.
		field := e.Field[strings.LastIndexByte(e.Field, '.')+1:]
		if field == "" {
			field = "the body"
		}
		return fmt.Errorf("%s: expected %s, got %.40s", field, kindOf(e.Type), e.Value)
	}
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("malformed JSON at byte %d: %w", e.Offset, e)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("malformed JSON: it ends too early")
	}
	if quoted, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		name, _ := strconv.Unquote(quoted)
		return UnknownFieldError{name}
	}
	return err
}

func kindOf(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "a string in base64"
		}
		return "a list"
	case reflect.Map, reflect.Struct:
		return "an object"
	}
	return "a whole number in its range"
}
