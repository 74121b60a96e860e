package jobfilter

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// TextBytesMax bounds a Text.
const TextBytesMax = 1024

// Text is searched for in bytes that need not be text. A to Z match in either
// case.
type Text string

// In reports whether b contains the text.
func (t Text) In(b []byte) bool {
	if len(b) < len(t) {
		return false
	}
	var few [256]byte // spares most fields an allocation
	needle := appendLower(few[:0], []byte(t))
	lower := needle[len(needle):]
	// The pieces overlap, and a large value is not copied whole.
	const piece = 8 << 10
	for {
		lower = appendLower(lower[:0], b[:min(len(b), piece+len(t))])
		if bytes.Contains(lower, needle) {
			return true
		}
		if len(b) <= piece {
			return false
		}
		b = b[piece:]
	}
}

// InJSON is In, but also finds the text as a string of JSON may have it. Python
// writes "Müller" as "M\u00fcller", and Go "A&B" as "A\u0026B".
func (t Text) InJSON(b []byte) bool {
	if t.In(b) {
		return true
	}
	if bytes.IndexByte(b, '\\') < 0 || !strings.ContainsFunc(string(t), mayBeEscaped) {
		return false
	}
	return t.escaped(isBeyondASCII).In(b) || t.escaped(isMarkup).In(b)
}

func isBeyondASCII(r rune) bool { return r >= utf8.RuneSelf }
func isMarkup(r rune) bool      { return r == '&' || r == '<' || r == '>' }
func mayBeEscaped(r rune) bool  { return r == '"' || r == '\\' || isMarkup(r) || isBeyondASCII(r) }

func (t Text) escaped(asNumber func(rune) bool) Text {
	var b []byte
	for _, r := range t {
		switch {
		case r == '"' || r == '\\':
			b = append(b, '\\', byte(r))
		case asNumber(r):
			for _, unit := range utf16.AppendRune(nil, r) {
				b = fmt.Appendf(b, `\u%04x`, unit)
			}
		default:
			b = utf8.AppendRune(b, r)
		}
	}
	return Text(b)
}

// appendLower changes A to Z, eight bytes at a time.
func appendLower(to, b []byte) []byte {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	to = append(to, b...)
	rest := to[len(to)-len(b):]
	for ; len(rest) >= 8; rest = rest[8:] {
		word := binary.LittleEndian.Uint64(rest)
		// Each sum sets the high bit of the bytes that reach its bound.
		fromA := word&^highBits + (0x80-'A')*ones
		beyondZ := word&^highBits + (0x7f-'Z')*ones
		upper := fromA &^ beyondZ &^ word & highBits
		binary.LittleEndian.PutUint64(rest, word|upper>>2)
	}
	for i, c := range rest {
		if 'A' <= c && c <= 'Z' {
			rest[i] += 'a' - 'A'
		}
	}
	return to
}
