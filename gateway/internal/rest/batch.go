package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/boundedjson"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/internal/joboption/optiontext"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	batchBytesMax    = 32 << 20
	batchMessagesMax = 10_000
	// batchKeyMax leaves room in an id for the number of the message.
	batchKeyMax = wire.MaxMessageIDLen - len("/9999")
	// headersJSONMax holds the largest headers, however they are escaped.
	headersJSONMax = 8 * wire.MaxHeadersLen

	// These are the bytes of memory that a message, with its result, and a
	// header take besides their text.
	messageOverhead = 512
	headerOverhead  = 64
)

// line describes a message, as for mortarmq pub --ndjson.
type line struct {
	Key           text   `json:"key"`
	KeyEncoding   string `json:"key_encoding"`
	Value         text   `json:"value"`
	ValueEncoding string `json:"value_encoding"`
	ID            text   `json:"id"`
	Delay         text   `json:"delay_ms"`
	Priority      text   `json:"priority"`
	At            text   `json:"at"`
	Name          text   `json:"name"`
	Replace       text   `json:"replace"`
	api.Options

	Headers json.RawMessage `json:"headers"`
	RetryID text            `json:"retry_id"`

	// These are ignored, so that what was received can be published.
	Receipt     ignored `json:"receipt"`
	Job         ignored `json:"job"`
	Partition   ignored `json:"partition"`
	Sequence    ignored `json:"sequence"`
	Attempt     ignored `json:"attempt"`
	Time        ignored `json:"time"`
	ProducerID  ignored `json:"producer_id"`
	ProducerSeq ignored `json:"producer_seq"`
	Lease       ignored `json:"lease_ms"`
	MaxAttempts ignored `json:"max_attempts"`
	Suspect     ignored `json:"suspect"`
}

// option returns the field of an option, and whether it is there.
func (l *line) option(name string) (string, bool) {
	var t text
	switch name {
	case "priority":
		t = l.Priority
	case "delay_ms":
		t = l.Delay
	case "at":
		t = l.At
	case "name":
		t = l.Name
	case "replace":
		t = l.Replace
	default:
		i := slices.IndexFunc(joboption.All, func(o *joboption.Option) bool { return o.Name == name })
		t.content = *joboption.All[i].Field(&l.Options)
		t.given = t.content != ""
	}
	return t.content, t.given
}

// text is the content of a string, or any other value as it is written.
type text struct {
	content string
	given   bool // it is there, and not null
}

func (t *text) UnmarshalJSON(b []byte) error {
	if *t = (text{given: string(b) != "null"}); !t.given {
		return nil
	}
	if b[0] != '"' {
		t.content = string(b)
		return nil
	}
	return json.Unmarshal(b, &t.content)
}

type ignored struct{}

func (*ignored) UnmarshalJSON([]byte) error { return nil }

// itemsStart matches the start of a list under "items".
var itemsStart = regexp.MustCompile(`^\{\s*"items"\s*:\s*\[`)

// parseBatch reads NDJSON, a list, or a list under "items". If one message is
// malformed it refuses all, so the caller can correct it and send all again. It
// passes the memory that a message takes beyond its text to reserve.
func parseBatch(body []byte, reserve func(int) error) ([]client.Message, error) {
	rest := bytes.TrimSpace(textfile.Decode(body))
	if err := httpio.CheckText(rest); err != nil {
		return nil, service.Invalid("%v", err)
	}
	// take consumes c if that comes next.
	take := func(c string) (ok bool) {
		rest, ok = bytes.CutPrefix(rest, []byte(c))
		rest = bytes.TrimSpace(rest)
		return ok
	}
	closers := "" // of the list around the messages
	if take("[") {
		closers = "]"
	} else if start := itemsStart.Find(rest); start != nil {
		take(string(start))
		closers = "]}"
	}

	var messages []client.Message
	for len(rest) > 0 && rest[0] != ']' && rest[0] != '}' {
		if closers != "" && len(messages) > 0 && !take(",") {
			return nil, service.Invalid("malformed JSON: a comma is missing after message %d", len(messages))
		}
		if len(messages) == batchMessagesMax {
			return nil, service.Invalid("a batch has at most %d messages", batchMessagesMax)
		}
		text, after := boundedjson.Cut(rest)
		m, err := parseMessage(text)
		if err != nil {
			return nil, service.Invalid("message %d: %s; none was published", len(messages)+1, reason(err))
		}
		if err := reserve(messageOverhead + headerOverhead*len(m.Headers)); err != nil {
			return nil, err
		}
		messages = append(messages, m)
		rest = bytes.TrimSpace(after)
	}

	for _, c := range closers {
		if !take(string(c)) {
			return nil, service.Invalid("malformed JSON: the list does not end after message %d", len(messages))
		}
	}
	if len(rest) > 0 {
		return nil, service.Invalid("malformed JSON after message %d", len(messages))
	}
	return messages, nil
}

// reason returns the text of an error without the name of its code.
func reason(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Message
	}
	return err.Error()
}

func parseMessage(data []byte) (m client.Message, err error) {
	var l line
	if err := boundedjson.Decode(data, &l); err != nil {
		return m, err
	}
	if !l.Value.given {
		return m, errors.New("it has no value")
	}
	c := api.Content{Key: l.Key.content, KeyEncoding: l.KeyEncoding, Value: l.Value.content, ValueEncoding: l.ValueEncoding}
	if m.Key, m.Value, err = c.Bytes(); err != nil {
		return m, fmt.Errorf("%.200s", err.Error())
	}
	m.ID = l.ID.content
	if l.RetryID.content != "" {
		if m.ID != "" {
			return m, errors.New("it has id and retry_id: an id also guards against retries")
		}
		m.ID, m.RetryID = l.RetryID.content, true
	}
	if err := readOptions(&m, optiontext.Batch, l.option); err != nil {
		return m, err
	}
	if m.Headers, err = parseHeaders(l.Headers); err != nil {
		return m, err
	}
	return m, checkMessage(&m)
}

// parseHeaders reads an object, or a list as receive returns it.
func parseHeaders(field json.RawMessage) (h client.Headers, err error) {
	if len(field) == 0 {
		return nil, nil
	}
	if len(field) > headersJSONMax {
		return nil, fmt.Errorf("the headers are larger than %d bytes", wire.MaxHeadersLen)
	}
	var object map[string]text
	var list []api.Header
	if field[0] == '{' {
		err = boundedjson.Decode(field, &object)
	} else {
		err = boundedjson.Decode(field, &list)
	}
	if _, ok := errors.AsType[boundedjson.TooManyError](err); ok {
		return nil, fmt.Errorf("it has more than %d headers", boundedjson.DefaultMax)
	} else if err != nil {
		return nil, errors.New("headers must be an object, or a list of objects with name and value")
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		h = append(h, client.Header{Name: name, Value: object[name].content})
	}
	for _, x := range list {
		value, err := x.Bytes()
		if err != nil {
			return nil, fmt.Errorf("header %.100q: %.200s", x.Name, err.Error())
		}
		h = append(h, client.Header{Name: x.Name, Value: string(value)})
	}
	return h, nil
}
