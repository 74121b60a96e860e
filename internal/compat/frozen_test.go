package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const frozenRecord = "testdata/frozen.txt"

// recordFrozen returns the record of stored data: what it had, the golden files
// and data directories of the release in tree, and what releases have stored.
func recordFrozen(t *testing.T, tree string) (lines []string) {
	if _, err := os.Stat(frozenRecord); err == nil {
		lines = readLines(t, frozenRecord)
	}
	for _, from := range [][2]string{
		{tree, "cmd/mortarmqd/testdata/v*.tar.gz"},
		{tree, "node/format/testdata/v*/*"},
		{root, "internal/compat/testdata/stored/*/*"},
	} {
		paths, err := filepath.Glob(filepath.Join(from[0], from[1]))
		if err != nil || len(paths) == 0 {
			t.Fatal(from, err)
		}
		for _, path := range paths {
			lines = append(lines, filepath.ToSlash(path[len(from[0])+1:])+" "+hash(read(t, path)))
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// Goal: the files by which other tests know that old data is read are still
// those that a release has written. A test cannot be mended by rewriting them.
func TestFrozen(t *testing.T) {
	for _, line := range readLines(t, frozenRecord) {
		path, want, _ := strings.Cut(line, " ")
		if hash(read(t, filepath.Join(root, path))) != want {
			t.Errorf("%s was released, and has changed: restore it", path)
		}
	}
}
