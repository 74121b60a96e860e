package rest

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: each note is about an operation, a parameter or a field that exists,
// and each reference of the document leads somewhere.
func TestDocument(t *testing.T) {
	var d describer
	notes := json.NewDecoder(bytes.NewReader(openAPINotes))
	notes.DisallowUnknownFields()
	if err := notes.Decode(&d); err != nil {
		t.Fatal(err)
	}
	components := d.describe()["components"].(object)
	for _, rt := range routes {
		delete(d.Operations, rt.Action)
	}
	for _, what := range slices.AppendSeq(d.stale, maps.Keys(d.Operations)) {
		t.Errorf("openapi.notes.json describes %s, which does not exist", what)
	}
	for _, m := range regexp.MustCompile(`#/components/(\w+)/(\w+)`).FindAllStringSubmatch(string(openAPI()), -1) {
		if components[m[1]].(object)[m[2]] == nil {
			t.Errorf("openapi.notes.json lacks %s", m[0])
		}
	}
}

// Goal: every operation documents the headers for lineages.
func TestDocumentHasLineages(t *testing.T) {
	count := func(text string) int { return bytes.Count(openAPI(), []byte(text)) }
	operations := count(`"operationId"`)
	if count(api.RejectLineagesHeader) != 1 || count("/parameters/RejectLineages") != operations || count(api.LineageHeader) < operations {
		t.Error("an operation lacks a header")
	}
}

// Goal: no route hides another, and one that is forwarded has a path on the
// admin port that takes its topic and its parameters.
func TestRoutes(t *testing.T) {
	for i, rt := range routes {
		for _, earlier := range routes[:i] {
			if _, ok := earlier.match(rt.HTTP.Path); ok && earlier.HTTP.Method == rt.HTTP.Method {
				t.Errorf("%s hides %s: swap their rows", earlier.Action, rt.Action)
			}
		}
		ofTopic := strings.HasPrefix(rt.Admin.Path, "/v1/queues/{name}") || strings.HasPrefix(rt.Admin.Path, "/v1/topics/{name}")
		if _, ok := handlers[rt.Endpoint]; !ok && (!ofTopic || !slices.Equal(rt.HTTP.Params, rt.Admin.Params)) {
			t.Errorf("%s cannot be forwarded, and needs a handler", rt.Action)
		}
	}
}

// Goal: a batch is refused, or has only messages that can be published. Written
// as a receive returns them, they are read as the same.
func FuzzBatch(f *testing.F) {
	for _, seed := range []string{
		`{"value": "a", "key": 7, "delay_ms": "1s", "id": "i"}` + "\n" + `{"value": [1]}`,
		`[{"value": "/w==", "value_encoding": "base64", "headers": {"a": "\ud83d\ude00"}}]`,
		`{"items": [{"value": "", "headers": [{"name": "a", "value": "b"}], "receipt": "r"}]}`,
		`{"items": [], "x": 1}`, `{"value": "\ud83d\\"}`, "\xff\xfe[\x00]\x00",
	} {
		f.Add([]byte(seed))
	}
	free := func(int) error { return nil }
	f.Fuzz(func(t *testing.T, body []byte) {
		messages, err := parseBatch(body, free)
		if err != nil {
			return
		}
		for _, m := range messages {
			content := api.MakeContent(m.Key, m.Value)
			for _, h := range m.Headers {
				content.Headers = append(content.Headers, api.MakeHeader(h.Name, []byte(h.Value)))
			}
			written, _ := json.Marshal(api.List[delivery]{Items: []delivery{{Content: content, Options: api.Options{Task: m.Task}}}})
			again, err := parseBatch(written, free)
			m.ID, m.Delay, m.At, m.Name, m.Replace = "", 0, time.Time{}, "", false
			if err != nil || !reflect.DeepEqual(again[0], m) {
				t.Errorf("%+v is written as %s, and read as %+v (%v)", m, written, again, err)
			}
		}
	})
}

// Goal: a page that is cut for lack of memory has an event, and the reader goes
// on right after its last one.
func TestShortened(t *testing.T) {
	small, large := api.StreamEvent{Cursor: "small"}, api.StreamEvent{Cursor: "large", Value: make([]byte, 2*shortPageBytes)}
	for kept, events := range map[int][]api.StreamEvent{1: {large, small}, 2: {small, small, large}} {
		got := shortened(api.StreamPage{Events: events, Cursor: "end", Ended: true})
		if len(got.Events) != kept || got.Cursor != events[kept-1].Cursor || !got.More || got.Ended {
			t.Errorf("%d events up to %s, more %v, ended %v", len(got.Events), got.Cursor, got.More, got.Ended)
		}
	}
}
