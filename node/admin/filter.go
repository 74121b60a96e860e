package admin

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/wire"
)

// filter selects messages. All of its parts must match, and an empty part
// always does.
type filter struct {
	key     string   // the whole key
	headers []string // NAME, or NAME=VALUE
	text    []byte   // in lower case; anywhere in key, task, headers or value
	lower   []byte   // memory for has
}

func readFilter(p *params) filter {
	f := filter{key: p.Get("key"), text: appendLower(nil, []byte(p.Get("text")))}
	for _, h := range p.Values["header"] {
		if h != "" {
			f.headers = append(f.headers, h)
		}
	}
	return f
}

// matches reports whether a record is selected. The text may also be in more.
func (f *filter) matches(r *format.Record, more []byte) bool {
	if f.key != "" && f.key != string(r.Key) {
		return false
	}
	for _, want := range f.headers {
		if !hasHeader(r.Headers, want) {
			return false
		}
	}
	if len(f.text) == 0 || f.has(r.Key) || f.has(more) || f.has(r.Value) || f.has(joboption.Task.In(r.Headers)) {
		return true
	}
	for name, value := range wire.Headers(r.Headers).All {
		if f.has(name) || f.has(value) {
			return true
		}
	}
	return false
}

// hasHeader takes want apart at each header's name, which may contain "=".
func hasHeader(headers wire.Headers, want string) bool {
	for name, value := range headers.All {
		rest, ok := strings.CutPrefix(want, string(name))
		if ok && (rest == "" || rest[0] == '=' && rest[1:] == string(value)) {
			return true
		}
	}
	return false
}

// has reports whether b contains the text. It goes through b in overlapping
// pieces, so that a large value is not copied whole.
func (f *filter) has(b []byte) bool {
	const piece = 32 << 10
	for ; len(b) > 0; b = b[min(len(b), piece):] {
		f.lower = appendLower(f.lower[:0], b[:min(len(b), piece+len(f.text))])
		if bytes.Contains(f.lower, f.text) {
			return true
		}
	}
	return false
}

// appendLower changes only A to Z, because b need not be text.
func appendLower(to, b []byte) []byte {
	for _, c := range b {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		to = append(to, c)
	}
	return to
}

// cutValue returns a copy of at most n bytes of a longer value. Text stays
// text: the cut is not within a character.
func cutValue(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for back := 1; back < utf8.UTFMax && n > 0 && !utf8.RuneStart(value[n]); back++ {
		n--
	}
	return bytes.Clone(value[:n])
}
