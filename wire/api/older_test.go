package api

import (
	"encoding/json"
	"errors"
	"testing"
)

// Goal: keys and values come out as they were published, whether an older
// broker sent them in base64, or this one as text that looks like base64.
func TestOlderContent(t *testing.T) {
	for body, want := range map[string]string{
		`{"items": [{"sequence": 1, "key": "aw==", "value": "YQ=="}, {"sequence": 2}], "next": [3]}`:       "k a",
		`{"items": [{"sequence": "1", "key": "aw==", "value": "YQ=="}, {"sequence": "2"}], "next": ["3"]}`: "aw== YQ==",
	} {
		var tail Tail
		var dead DeadLetters
		if err := errors.Join(json.Unmarshal([]byte(body), &tail), json.Unmarshal([]byte(body), &dead)); err != nil || tail.Next[0] != 3 || dead.Next[0] != 3 {
			t.Fatal(err, tail, dead)
		}
		for _, c := range []*Content{&tail.Items[0].Content, dead.Items[0].Content} {
			if key, value, err := c.Bytes(); err != nil || string(key)+" "+string(value) != want {
				t.Errorf("%s: %q %q %v", body, key, value, err)
			}
		}
	}
}
