package textfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

var encodings = map[string]encoding.Encoding{
	"UTF-8": unicode.UTF8, "BOM": unicode.UTF8BOM,
	"UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), "UTF-16LE bare": unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
	"UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.UseBOM), "UTF-16BE bare": unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
	"UTF-32LE": utf32.UTF32(utf32.LittleEndian, utf32.UseBOM), "UTF-32BE": utf32.UTF32(utf32.BigEndian, utf32.UseBOM),
}

// Goal: encoding and line endings change neither a file nor a token, and a
// stream is decoded however it is cut.
func TestForms(t *testing.T) {
	const clean = "anna zählt 🧱\n\nbert\n"
	for name, e := range encodings {
		for _, ending := range []string{"\n", "\r\n", "\r"} {
			text := strings.ReplaceAll(clean, "\n", ending)
			data, _ := e.NewEncoder().Bytes([]byte(text))
			if got := string(Decode(data)); got != clean {
				t.Errorf("%s, %q: %q", name, ending, got)
			}
			if got := Token(data); got != strings.TrimSpace(text) {
				t.Errorf("%s, %q: token %q", name, ending, got)
			}
			got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(string(data)))))
			if strings.TrimPrefix(string(got), BOM) != text || err != nil {
				t.Errorf("%s, %q: stream %q, %v", name, ending, got, err)
			}
			if plain := name == "UTF-8" && ending == "\n"; (Quirk(data) == "") != plain {
				t.Errorf("%s, %q: quirk %q", name, ending, Quirk(data))
			}
		}
	}
	if Quirk([]byte("z\xe4hlt")) != NotUTF8 || Quirk([]byte("\x01\xe4\r")) != "" {
		t.Error("Latin-1 is text, and control characters are not")
	}
}

// Goal: a stream that ends within its first bytes keeps them, and its error.
func TestShortStream(t *testing.T) {
	broken := errors.New("broken")
	got, err := io.ReadAll(NewReader(io.MultiReader(strings.NewReader("a"), iotest.ErrReader(broken))))
	if string(got) != "a" || err != broken {
		t.Fatalf("%q, %v", got, err)
	}
}

// Goal: comments and trailing commas are read and keep the lines. An error
// names its line and quotes no value.
func TestJSON(t *testing.T) {
	root, err := ParseJSON([]byte("// f\xfcr\n{\"a\": [1, 2,], /* x\n*/ \"a\": \"\xfc\",\n} // end"))
	members, _ := root.Members()
	if err != nil || len(members) != 2 || !members[0].IsUTF8() || members[1].IsUTF8() || members[1].Line() != 3 {
		t.Fatal(members, err)
	}
	if got := strings.ReplaceAll(string(members[0].JSON()), " ", ""); got != "[1,2]" {
		t.Error(got)
	}
	for text, want := range map[string]string{
		" ": "empty", "{\n\"a\": secret}": "line 2: invalid value", "{\n\n# x\n}": "line 3: invalid character '#'",
		"{\n\"a\": 1\n\n": "line 2: the file ends", strings.Repeat("[", bracketsMax+1): "more than",
	} {
		if _, err := ParseJSON([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40q: %v", text, err)
		}
	}
}

// Goal: ~ is the home directory, unless the file exists under that very name.
func TestPath(t *testing.T) {
	t.Chdir(t.TempDir())
	home, err := os.UserHomeDir()
	if err != nil {
		t.Skip(err)
	}
	if err := os.MkdirAll("~/here", 0o700); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"~/x": filepath.Join(home, "x"), "~/here": "~/here", "~x": "~x", "a/~": "a/~"} {
		if got := Path(path); got != want {
			t.Errorf("%s: %s", path, got)
		}
	}
}
