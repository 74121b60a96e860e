package jobfilter

import (
	"bytes"
	"strings"
	"testing"
)

// Goal: exactly A to Z change, whatever stands beside them.
func TestLower(t *testing.T) {
	for pair := range 1 << 16 {
		b := bytes.Repeat([]byte{byte(pair), byte(pair >> 8)}, 5)
		for i, got := range appendLower(nil, b) {
			want := b[i]
			if 'A' <= want && want <= 'Z' {
				want += 'a' - 'A'
			}
			if got != want {
				t.Fatalf("byte %d of %q is %q", i, b, got)
			}
		}
	}
}

// Goal: a text is found as each language writes it, also across two pieces.
func TestInJSON(t *testing.T) {
	for text, value := range map[Text]string{
		"Müller": `"M\u00FCller"`, "Bär & Co": `"Bär \u0026 Co"`, `5" disk`: `"5\" disk"`, "😀": `"\ud83d\ude00"`,
		"NEEDLE": strings.Repeat("x", 8<<10-3) + "needle",
	} {
		if !text.InJSON([]byte(value)) || (text + "!").InJSON([]byte(value)) {
			t.Errorf("%q in %.40q", text, value)
		}
	}
}
