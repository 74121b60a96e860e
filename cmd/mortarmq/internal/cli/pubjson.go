package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/units"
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
var messageFields = strings.Fields("key key_encoding value value_encoding headers priority delay_ms at id name replace " +
	"partition sequence attempt time producer_id producer_seq job")

func (j *jsonInput) flags(f *pflag.FlagSet) {
	f.BoolVar(&j.describes, "ndjson", false, "each line is a JSON object with value, and optionally key, headers, priority, delay_ms, at, id, name and replace")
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
	headers, delay, id := j.headers, j.delay, j.id
	switch {
	case j.describes:
		headers, delay, id = "headers", "delay_ms", "id"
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
	if line.has(delay) {
		ms, err := strconv.ParseInt(line.text(delay), 10, 64)
		if err != nil {
			ms, err = units.Millis(line.text(delay))
		}
		if err != nil || ms < 0 || ms > client.MaxDelay.Milliseconds() {
			return fmt.Errorf("%s must be whole milliseconds from 0 to %d, or a time such as 90s", delay, client.MaxDelay.Milliseconds())
		}
		m.Delay, m.At = time.Duration(ms)*time.Millisecond, time.Time{}
	}
	if j.describes && line.has("at") {
		if line.has(delay) {
			return errors.New("it has both delay_ms and at")
		}
		if m.At, err = parseAt(line.text("at")); err != nil {
			return fmt.Errorf("at: %w", err)
		}
		m.Delay = 0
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

// content sets key, value, priority and name from a line that describes a
// message.
func (l jsonLine) content(m *client.Message) error {
	for name := range l {
		if !slices.Contains(messageFields, name) {
			return fmt.Errorf("unknown field %q; to publish whole lines, leave --ndjson out", name)
		}
	}
	if !l.has("value") {
		return errors.New("it has no value")
	}
	if l.has("priority") {
		var err error
		if m.Priority, err = client.ParsePriority(l.text("priority")); err != nil {
			return err
		}
	}
	if err := l.name(m); err != nil {
		return err
	}
	c := api.Content{Key: l.text("key"), KeyEncoding: l.text("key_encoding"), Value: l.text("value"), ValueEncoding: l.text("value_encoding")}
	key, value, err := c.Bytes()
	if m.Value = value; l.has("key") {
		m.Key = key
	}
	return err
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
