package rest

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

type schema struct{ Properties map[string]json.RawMessage }

type document struct {
	Paths      map[string]map[string]json.RawMessage
	Components struct{ Schemas map[string]schema }
}

func readDocument(t *testing.T) (d document) {
	if err := json.Unmarshal(openAPI, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// Goal: openapi.json has exactly the routes, with their parameters.
func TestDocumentHasRoutes(t *testing.T) {
	d := readDocument(t)
	operations := 0
	for _, path := range d.Paths {
		operations += len(path) - 1 // one is the parameter topic
	}
	if operations != len(routes) {
		t.Errorf("%d operations for %d routes", operations, len(routes))
	}
	for _, rt := range routes {
		var o struct {
			OperationID string
			Parameters  []struct{ Name, In string }
		}
		err := json.Unmarshal(d.Paths[topicsPath+"{topic}"+rt.tail][strings.ToLower(rt.method)], &o)
		var params []string
		for _, p := range o.Parameters {
			if p.In == "query" {
				params = append(params, p.Name)
			}
		}
		if err != nil || o.OperationID != rt.action || !slices.Equal(params, rt.params) {
			t.Errorf("%s is described as %+v (%v)", rt.action, o, err)
		}
	}
}

// Goal: openapi.json has every field of the answers.
func TestDocumentHasFields(t *testing.T) {
	schemas := readDocument(t).Components.Schemas
	for name, body := range map[string]any{"Delivery": delivery{}, "Outcomes": outcomes{}, "Topic": api.Declared{}, "Header": api.Header{},
		"Schedule": api.ScheduleSet{}, "ScheduleSpec": scheduleBody{}} {
		for _, f := range reflect.VisibleFields(reflect.TypeOf(body)) {
			field, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if field != "" && schemas[name].Properties[field] == nil {
				t.Errorf("%s lacks %s", name, field)
			}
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
			written, _ := json.Marshal(api.List[delivery]{Items: []delivery{{Content: content}}})
			again, err := parseBatch(written, free)
			m.ID, m.Delay, m.At, m.Name, m.Replace = "", 0, time.Time{}, "", false
			if err != nil || !reflect.DeepEqual(again[0], m) {
				t.Errorf("%+v is written as %s, and read as %+v (%v)", m, written, again, err)
			}
		}
	})
}
