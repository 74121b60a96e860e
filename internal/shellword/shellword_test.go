package shellword

import "testing"

// Goal: only a plain name stays without quotes.
func TestQuote(t *testing.T) {
	for text, want := range map[string]string{"mail.eu-1": "mail.eu-1", "": "''", "a$(b)c": "'a$(b)c'", "it's": `'it'\''s'`} {
		if got := Quote(text); got != want {
			t.Errorf("Quote(%q) = %s, want %s", text, got, want)
		}
	}
}
