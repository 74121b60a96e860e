package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/joboption/optiontext"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// jsonLineMax bounds a line of JSON. sub prints a message in at most twice its
// size, and the names of the fields.
const jsonLineMax = 2*wire.MaxValueLen + 64<<10

// jsonInput says how pub reads lines of JSON. With --ndjson a line describes a
// message. With named fields it is the value, and the fields give the rest.
type jsonInput struct {
	describes           bool
	key, headers, delay string  // names of fields, or ""
	id                  string  // likewise; every line must have it
	seen                [3]bool // some line had key, headers, delay
}

// messageFields are the fields of a line that describes a message. Those from
// partition on are ignored, so that pub reads what sub and tail print.
var messageFields = append(optiontext.Names(optiontext.Line),
	strings.Fields("key key_encoding value value_encoding headers id partition sequence attempt time producer_id producer_seq job")...)

func (j *jsonInput) flags(f *pflag.FlagSet) {
	options := strings.Join(optiontext.Names(optiontext.Line), ", ")
	f.BoolVar(&j.describes, "ndjson", false, "each line is a JSON object with value, and optionally key, headers, "+options+" and id")
	f.StringVar(&j.key, "key-field", "", "each line is a JSON object that is published whole; this field is its key")
	f.StringVar(&j.headers, "headers-field", "", "likewise: this field has its headers")
	f.StringVar(&j.delay, "delay-field", "", "likewise: this field is its delay, in milliseconds or as a time such as 90s")
	f.StringVar(&j.id, "id-field", "", "likewise: this field is its id; a line is not stored if the topic has got that id within dedup_window_ms")
}

func (j *jsonInput) namesFields() bool {
	return j.key != "" || j.headers != "" || j.delay != "" || j.id != ""
}

func (j *jsonInput) used() bool { return j.describes || j.namesFields() }

// jsonLine holds the fields of a line.
type jsonLine map[string]json.RawMessage

// has reports whether a field is there and not null.
func (l jsonLine) has(name string) bool {
	return name != "" && l[name] != nil && string(l[name]) != "null"
}

// text returns the content of a string, and any other field as it is written.
func (l jsonLine) text(name string) (text string) {
	if json.Unmarshal(l[name], &text) != nil {
		return string(l[name])
	}
	return text
}

// parse reads m.Value as a line of JSON, and fills in m from its fields.
func (j *jsonInput) parse(m *client.Message) (err error) {
	var line jsonLine
	err = json.Unmarshal(m.Value, &line)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("it is not a JSON object: %w; each line must be a whole one, as jq -c writes them", syntax)
	}
	if err != nil || line == nil || !utf8.Valid(m.Value) {
		return errors.New("it is not a JSON object")
	}
	for i, name := range [...]string{j.key, j.headers, j.delay} {
		j.seen[i] = j.seen[i] || line[name] != nil
	}
	headers, id := j.headers, j.id
	switch {
	case j.describes:
		headers, id = "headers", "id"
		err = line.content(m)
	case line.has(j.key):
		m.Key = []byte(line.text(j.key))
	case j.key != "" && len(m.Key) == 0:
		err = fmt.Errorf("it has no field %q; --key sets the key of such lines", j.key)
	}
	if err != nil {
		return err
	}
	if line.has(id) {
		m.ID = line.text(id)
	}
	if j.id != "" && m.ID == "" {
		return fmt.Errorf("it has no id in the field %q", j.id)
	}
	if line.has(j.delay) {
		m.At = time.Time{}
		if m.Delay, err = optiontext.DelayField(j.delay, line.text(j.delay)); err != nil {
			return err
		}
	}
	if line.has(headers) {
		m.Headers, err = appendJSONHeaders(slices.Clip(m.Headers), line[headers])
	}
	return err
}

// warnOfAbsentFields warns of each named field that no line had. The name is
// probably mistyped.
func (j *jsonInput) warnOfAbsentFields(stderr io.Writer) {
	flags := [...]string{"--key-field", "--headers-field", "--delay-field"}
	for i, name := range [...]string{j.key, j.headers, j.delay} {
		if name != "" && !j.seen[i] {
			fmt.Fprintf(stderr, "mortarmq: warning: %s: no line had the field %q\n", flags[i], name)
		}
	}
}

// content sets key, value and options from a line that describes a message.
func (l jsonLine) content(m *client.Message) error {
	for name := range l {
		if !slices.Contains(messageFields, name) {
			return fmt.Errorf("unknown field %q; to publish whole lines, leave --ndjson out", name)
		}
	}
	if !l.has("value") {
		return errors.New("it has no value")
	}
	if err := l.options(m); err != nil {
		return err
	}
	c := api.Content{Key: l.text("key"), KeyEncoding: l.text("key_encoding"), Value: l.text("value"), ValueEncoding: l.text("value_encoding")}
	key, value, err := c.Bytes()
	if m.Value = value; l.has("key") {
		m.Key = key
	}
	return err
}

// options sets those of a line. They replace those of the flags.
func (l jsonLine) options(m *client.Message) error {
	switch {
	case l.has("replace") && json.Unmarshal(l["replace"], new(bool)) != nil:
		return errors.New("replace must be true or false")
	case l.has("delay_ms") && l.has("at"):
		return errors.New("it has both delay_ms and at")
	case l.has("delay_ms") || l.has("at"):
		m.Delay, m.At = 0, time.Time{}
	}
	return optiontext.Read(m, optiontext.Line, func(name string) (string, bool) {
		if !l.has(name) {
			return "", false
		}
		return l.text(name), true
	})
}

// appendJSONHeaders appends headers that are an object, by name, or a list as
// sub prints it.
func appendJSONHeaders(h client.Headers, field json.RawMessage) (client.Headers, error) {
	var object jsonLine
	var list []api.Header
	if json.Unmarshal(field, &object) != nil && json.Unmarshal(field, &list) != nil {
		return nil, errors.New("headers must be an object, or a list of objects with name and value")
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		h = append(h, client.Header{Name: name, Value: object.text(name)})
	}
	for _, x := range list {
		value, err := x.Bytes()
		if err != nil {
			return nil, fmt.Errorf("header %q: %w", x.Name, err)
		}
		h = append(h, client.Header{Name: x.Name, Value: string(value)})
	}
	return h, h.Validate()
}
