package api

import (
	"encoding/json"
	"strings"
	"testing"
)

// encode writes c as the admin port does.
func encode(c Content) string {
	var out strings.Builder
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(c); err != nil {
		panic(err)
	}
	return out.String()
}

// Goal: any key and value survive JSON byte for byte, and never become U+FFFD.
// UTF-8 stays readable, and nothing takes more than about twice its size.
func FuzzContent(f *testing.F) {
	for _, s := range []string{
		"", "plain", "\xff\xfe", "zürich", "a\x00b", "<b>&\u2028", "\ufffd", "{\"a\":\"b\"}", strings.Repeat("\x00", 99), strings.Repeat("\"", 99), "\xe2\x80",
	} {
		f.Add([]byte(s), []byte(s))
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		data := encode(MakeContent(key, value))
		if frame := len(`{"key":"","key_encoding":"base64","value":"","value_encoding":"base64"}`) + 16; len(data) > frame+2*(len(key)+len(value)) {
			t.Errorf("%d bytes of JSON for %d and %d", len(data), len(key), len(value))
		}
		var c Content
		if err := json.Unmarshal([]byte(data), &c); err != nil {
			t.Fatal(err)
		}
		k, v, err := c.Bytes()
		if err != nil || string(k) != string(key) || string(v) != string(value) {
			t.Errorf("%q %q came back as %q %q: %v", key, value, k, v, err)
		}
	})
}

// Goal: text is written as it is, and other bytes with their encoding. An
// unknown encoding is an error, and is not taken for text.
func TestContent(t *testing.T) {
	for value, want := range map[string]string{
		"zürich <b>": `{"key":"k","value":"zürich <b>"}`,
		"\xff\xfe":   `{"key":"k","value":"//4=","value_encoding":"base64"}`,
		"a\x00bcdef": `{"key":"k","value":"a\u0000bcdef"}`,
		"\ufffd":     `{"key":"k","value":"` + "\ufffd" + `"}`,
	} {
		if got := strings.TrimSpace(encode(MakeContent([]byte("k"), []byte(value)))); got != want {
			t.Errorf("%q: %s", value, got)
		}
	}
	if got := MakeContent([]byte("\xff"), nil); got.KeyEncoding != "base64" || got.Key != "/w==" || got.ValueEncoding != "" {
		t.Errorf("%+v", got)
	}
	for _, c := range []Content{{KeyEncoding: "hex"}, {ValueEncoding: "hex"}, {Value: "?", ValueEncoding: "base64"}} {
		if _, _, err := c.Bytes(); err == nil {
			t.Errorf("%+v is taken", c)
		}
	}
}

// Goal: the count of a dead letter's attempts does not become an option when
// its content is published again.
func TestContentOfDeadLetter(t *testing.T) {
	var c Content
	if err := json.Unmarshal([]byte(`{"attempts":3,"value":"x"}`), &c); err != nil || strings.Contains(encode(c), "attempts") {
		t.Errorf("%s, %v", encode(c), err)
	}
}
