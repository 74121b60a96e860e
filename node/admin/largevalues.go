package admin

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"io"
	"net/http"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// largeValues are the values of an answer that are encoded in pieces while they
// are sent. Package json builds a whole body, and needs ten times the size of a
// value for that. There is one for each Content and each Header, empty if that
// has its value.
type largeValues struct {
	values []largeValue
	some   bool // one is not empty
}

type largeValue struct {
	bytes []byte
	text  bool
}

// valueStart precedes the value of each Content in JSON. It is in no string,
// because quotes are escaped there.
const valueStart = `"value":"`

// content is MakeContent, but leaves a large value out.
func (l *largeValues) content(key, value []byte) Content {
	if len(value) <= indentMax {
		l.values = append(l.values, largeValue{text: true})
		return api.MakeContent(key, value)
	}
	c, v := api.MakeContent(key, nil), largeValue{value, api.IsText(value)}
	if !v.text {
		c.ValueEncoding = api.EncodingBase64
	}
	l.values, l.some = append(l.values, v), true
	return c
}

// record is content with the headers, priority and options of the record.
func (l *largeValues) record(r *format.Record) Content {
	c := l.content(r.Key, r.Value)
	c.Priority = r.Priority.UnlessNormal()
	c.Options = joboption.Decode(r.Headers)
	for name, value := range wire.Headers(r.Headers).All {
		c.Headers = append(c.Headers, api.MakeHeader(string(name), value))
		l.values = append(l.values, largeValue{text: true})
	}
	return c
}

// reply sends body, which has the results of content in their order, with the
// values that were left out.
func (l *largeValues) reply(w http.ResponseWriter, body any) {
	if !l.some {
		reply(w, http.StatusOK, body)
		return
	}
	var rest bytes.Buffer
	writeJSON(&rest, body)
	beginJSON(w, http.StatusOK)
	out := bufio.NewWriterSize(w, writePiece) // fails only if the reader has gone
	for _, v := range l.values {
		_, _ = out.Write(rest.Next(bytes.Index(rest.Bytes(), []byte(valueStart)) + len(valueStart)))
		if v.text {
			writeEscaped(out, v.bytes)
			continue
		}
		enc := base64.NewEncoder(base64.StdEncoding, out)
		_, _ = enc.Write(v.bytes)
		_ = enc.Close()
	}
	_, _ = rest.WriteTo(out)
	_ = out.Flush()
}

// writeEscaped writes UTF-8 as the inside of a JSON string, until w fails.
func writeEscaped(w io.Writer, text []byte) {
	var quoted bytes.Buffer
	for len(text) > 0 {
		n := min(len(text), writePiece/4)
		for n < len(text) && !utf8.RuneStart(text[n]) {
			n--
		}
		quoted.Reset()
		writeJSON(&quoted, textPiece(text[:n]))
		if _, err := w.Write(quoted.Bytes()[1 : quoted.Len()-len("\"\n")]); err != nil {
			return
		}
		text = text[n:]
	}
}

// textPiece is encoded as a string is, and needs no copy.
type textPiece []byte

func (t textPiece) MarshalText() ([]byte, error) { return t, nil }
