package terminal

import (
	"encoding/json"
	"testing"
)

// Goal: no control character reaches a terminal, and text does.
func TestEscape(t *testing.T) {
	got := Escape("\x1b[2J\a\x7f\r\x9b\u009b\u202e\tzäh\uFFFD\n")
	if want := `\x1b[2J\x07\x7f\x0d\x9b\u009b\u202e` + "\tzäh\uFFFD\n"; got != want {
		t.Fatal(got)
	}
}

// Goal: escaped JSON has no raw control character, and the same value.
func TestEscapeJSON(t *testing.T) {
	const value = "\x1b\x7f\\\u009b\u202e\u2066zäh"
	encoded, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	got, decoded := EscapeJSON(string(encoded)), ""
	if err := json.Unmarshal([]byte(got), &decoded); err != nil || decoded != value || got != `"\u001b\u007f\\\u009b\u202e\u2066zäh"` {
		t.Fatal(got, err)
	}
}
