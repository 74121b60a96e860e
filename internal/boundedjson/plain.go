package boundedjson

import (
	"bytes"
	"strings"
	"unicode/utf8"
)

// Fields calls take with the key and the text of each field of an object. With
// PlainString it reads a common shape several times as fast as Decode. take
// must check both of its arguments, and the key has its quotes.
//
// It reports whether data is one object of which take has accepted all fields.
// If not, Decode either reads it or explains what is wrong.
func Fields(data []byte, take func(quoted, text []byte) bool) bool { return each(data, '{', take) }

// Items is Fields for a list.
func Items(data []byte, take func(text []byte) bool) bool {
	return each(data, '[', func(_, text []byte) bool { return take(text) })
}

func each(data []byte, opener byte, take func(quoted, text []byte) bool) bool {
	w := walker{rest: data}
	if w.peek() != opener {
		return false
	}
	err := w.items("", DefaultMax, func(quoted []byte) error {
		if !take(quoted, w.skip()) {
			return errSyntax
		}
		return nil
	})
	return err == nil && len(w.rest) == 0
}

// unescaped has the byte that each short escape stands for.
var unescaped = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// PlainString returns the content of text, if that is a valid string without
// the escape \u.
func PlainString(text []byte) (content string, ok bool) {
	if len(text) < 2 || text[0] != '"' || text[len(text)-1] != '"' || !utf8.Valid(text) {
		return "", false
	}
	text = text[1 : len(text)-1]
	var b strings.Builder
	copied := 0
	for i := 0; i < len(text); i++ {
		i += plainLen(text[i:])
		if i == len(text) {
			break
		}
		if text[i] != '\\' || i+1 == len(text) || unescaped[text[i+1]] == 0 {
			return "", false
		}
		b.Grow(len(text) - copied)
		b.Write(text[copied:i])
		b.WriteByte(unescaped[text[i+1]])
		i++
		copied = i + 1
	}
	if copied == 0 {
		return string(text), true
	}
	b.Write(text[copied:])
	return b.String(), true
}

// PlainStrings returns the contents of a list of at most limit strings, if
// PlainString accepts each of them. The list is not nil then.
func PlainStrings[S ~string](data []byte, limit int) (list []S, ok bool) {
	w := walker{rest: data}
	if w.peek() != '[' {
		return nil, false
	}
	list = make([]S, 0, min(bytes.Count(data, []byte(","))+1, limit))
	err := w.items("", limit, func([]byte) error {
		content, ok := PlainString(w.skip())
		if !ok {
			return errSyntax
		}
		list = append(list, S(content))
		return nil
	})
	return list, err == nil && len(w.rest) == 0
}

// plainLen returns how many bytes at the start of text stand for themselves in
// a string.
func plainLen(text []byte) int {
	for i, c := range text {
		if c < ' ' || c == '"' || c == '\\' {
			return i
		}
	}
	return len(text)
}
