package compat

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var (
	shrink   = flag.Bool("shrink", false, "with -run Records: store the older text records as differences")
	wholeDir = flag.String("whole", "", "with -run Records: write each whole text record below this directory")
)

// textRecords are whole only for the last release.
var textRecords = []string{apiRecord, interfaceRecord, "python.txt", "typescript.txt"}

// differenceSuffix ends the name of an older release's text record. Its first
// line is the SHA-256 of the whole record. The rest turns the next release's
// record into this one, in the format of `diff -n`.
const differenceSuffix = ".diff"

// text returns the whole of one of the release's text records.
func (r release) text(t *testing.T, file string) []byte {
	t.Helper()
	path := r.record(file) + differenceSuffix
	if !exists(path) {
		return read(t, r.record(file))
	}
	sum, edits, _ := strings.Cut(string(read(t, path)), "\n")
	whole, err := applyEdits(string(r.next(t).text(t, file)), edits)
	if err != nil || hash(whole) != sum {
		t.Fatalf("%s no longer gives what was recorded (%v): restore it and the records of later releases", path, err)
	}
	return whole
}

// lines is text as lines.
func (r release) lines(t *testing.T, file string) []string {
	t.Helper()
	return splitLines(r.text(t, file))
}

// applyEdits carries out commands that count the lines of text from 1. "dL N"
// drops N lines from L on, and "aL N" adds the N lines that follow it after L.
func applyEdits(text, edits string) ([]byte, error) {
	lines, script := slices.Collect(strings.Lines(text)), slices.Collect(strings.Lines(edits))
	var result []string
	passed := 0
	for len(script) > 0 {
		var verb rune
		var line, count int
		_, err := fmt.Sscanf(script[0], "%c%d %d", &verb, &line, &count)
		switch {
		case err == nil && verb == 'd' && passed < line && line-1+count <= len(lines):
			result = append(result, lines[passed:line-1]...)
			passed, script = line-1+count, script[1:]
		case err == nil && verb == 'a' && passed <= line && line <= len(lines) && count < len(script):
			result = append(result, lines[passed:line]...)
			result = append(result, script[1:1+count]...)
			passed, script = line, script[1+count:]
		default:
			return nil, fmt.Errorf("the command %q does not fit", script[0])
		}
	}
	return []byte(strings.Join(append(result, lines[passed:]...), "")), nil
}

// storeAsDifference replaces a whole record by its difference from that of the
// next release.
func (r release) storeAsDifference(t *testing.T, file string) {
	path, base := r.record(file), filepath.Join(t.TempDir(), file)
	write(t, base, r.next(t).text(t, file))
	diff := exec.Command("diff", "-n", base, path)
	edits, err := diff.Output()
	if err != nil && diff.ProcessState.ExitCode() != 1 { // 1 says that they differ
		t.Fatal(err)
	}
	write(t, path+differenceSuffix, append([]byte(hash(read(t, path))+"\n"), edits...))
	r.text(t, file) // this checks the difference while the whole record is still there
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

// Goal: each difference gives the very record that its release had, and only
// the last release has whole ones.
func TestRecords(t *testing.T) {
	all := releases(t)
	for i, r := range all {
		for _, file := range textRecords {
			isWhole, isLast := exists(r.record(file)), i == len(all)-1
			switch {
			case isLast:
			case isWhole && *shrink:
				r.storeAsDifference(t, file)
			case isWhole:
				t.Errorf("%s is whole: run `go test ./internal/compat -run Records -shrink`", r.record(file))
			case !exists(r.record(file) + differenceSuffix):
				continue // the release had no such library
			}
			if whole := r.text(t, file); *wholeDir != "" {
				write(t, filepath.Join(*wholeDir, r.name(), file), whole)
			}
		}
	}
}
