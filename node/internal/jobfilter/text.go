package jobfilter

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// TextBytesMax bounds a Text.
const TextBytesMax = 1024

// Text is searched for in bytes that need not be text. A to Z match in either
// case.
type Text string

// In reports whether b contains the text. It looks at eight places at once, and
// compares only those at which the first and the last byte may match.
func (t Text) In(b []byte) bool {
	if t == "" {
		return true
	}
	const ones, caseBits, highBits = 0x0101010101010101, 0x2020202020202020, 0x8080808080808080
	first, last := uint64(t[0])*ones, uint64(t[len(t)-1])*ones
	// Text such as "aaaa" begins to match everywhere, which must not take
	// quadratic time.
	for effort := len(b); len(b) >= len(t)+7 && effort > 0; b = b[8:] {
		differs := ((binary.LittleEndian.Uint64(b) ^ first) | (binary.LittleEndian.Uint64(b[len(t)-1:]) ^ last)) &^ caseBits
		for zeros := (differs - ones) &^ differs & highBits; zeros != 0; zeros &= zeros - 1 {
			n := t.commonPrefix(b[bits.TrailingZeros64(zeros)/8:])
			if n == len(t) {
				return true
			}
			effort -= n
		}
	}
	return len(b) >= len(t) && t.inCopy(b)
}

func (t Text) commonPrefix(b []byte) (n int) {
	for n < len(t) && lower(t[n]) == lower(b[n]) {
		n++
	}
	return n
}

// inCopy is In by way of a copy in lower case. Its pieces overlap, so that a
// large value is not copied whole.
func (t Text) inCopy(b []byte) bool {
	const piece = 8 << 10
	var few [128]byte // spares most calls an allocation
	needle := appendLower(few[:0], []byte(t))
	for copied := needle[len(needle):]; len(b) > 0; b = b[min(len(b), piece):] {
		copied = appendLower(copied[:0], b[:min(len(b), piece+len(t))])
		if bytes.Contains(copied, needle) {
			return true
		}
	}
	return false
}

// InJSON is In, but also finds the text as a string of JSON may have it. Python
// writes "Müller" as "M\u00fcller", and Go "A&B" as "A\u0026B".
func (t Text) InJSON(b []byte) bool { return t.inEscaped(b, true) }

// inRespaced finds a text with a key, such as "order": 4711, in JSON that has
// other spaces.
func (t Text) inRespaced(b []byte) bool {
	if !strings.Contains(string(t), `":`) {
		return false
	}
	return t.respaced("").inEscaped(b, false) || t.respaced(" ").inEscaped(b, false)
}

// inEscaped is In for any way to escape the text. isInString says that its
// quotes and backslashes are characters, and no syntax.
func (t Text) inEscaped(b []byte, isInString bool) bool {
	if t.In(b) {
		return true
	}
	if !strings.ContainsFunc(string(t), mayBeEscaped) || bytes.IndexByte(b, '\\') < 0 {
		return false
	}
	return t.escaped(isBeyondASCII, isInString).In(b) || t.escaped(isMarkup, isInString).In(b)
}

// respaced returns a piece of JSON that has a key. Outside of its strings the
// only white space is then space, between a colon or a comma and what follows.
func (t Text) respaced(space string) Text {
	// The piece may begin anywhere, but a key ends at its first `":`.
	before, _, _ := strings.Cut(string(t), `":`)
	isInString := (strings.Count(before, `"`)-strings.Count(before, `\"`))%2 == 0
	var b []byte
	var last byte // that was written; 0 for one that is escaped
	for _, c := range []byte(t) {
		if !isInString && strings.IndexByte(" \t\r\n", c) >= 0 {
			continue
		}
		if !isInString && (last == ':' || last == ',') {
			b = append(b, space...)
		}
		b = append(b, c)
		if last == '\\' {
			last = 0
			continue
		}
		if c == '"' {
			isInString = !isInString
		}
		last = c
	}
	return Text(b)
}

func isBeyondASCII(r rune) bool { return r >= utf8.RuneSelf }
func isMarkup(r rune) bool      { return r == '&' || r == '<' || r == '>' }
func mayBeEscaped(r rune) bool  { return r == '"' || r == '\\' || isMarkup(r) || isBeyondASCII(r) }

func (t Text) escaped(asNumber func(rune) bool, isInString bool) Text {
	var b []byte
	for _, r := range t {
		switch {
		case isInString && (r == '"' || r == '\\'):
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

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

func appendLower(to, b []byte) []byte {
	for _, c := range b {
		to = append(to, lower(c))
	}
	return to
}
