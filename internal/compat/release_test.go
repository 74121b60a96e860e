package compat

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
)

// releasesRecord has a line for each release: its commit and its format
// version.
const releasesRecord = "testdata/releases.txt"

// The records that each release has.
const (
	apiRecord       = "api.txt"
	interfaceRecord = "interface.txt"
	plansRecord     = "plans.txt.gz"
)

// release is a release that this tree must stay compatible with.
type release struct {
	commit string
	format uint8 // the format version that it writes
}

func (r release) name() string { return r.commit[:7] }

// record returns the path of one of the release's records.
func (r release) record(file string) string { return filepath.Join("testdata/records", r.name(), file) }

// stored returns the path of a file in the release's frozen data.
func (r release) stored(file string) string { return filepath.Join("testdata/stored", r.name(), file) }

// pin returns the flag that pins a node to the release's format version.
func (r release) pin() string { return fmt.Sprint("--format-version=", r.format) }

// constant returns the value of a constant in the release's API, given by its
// name and type.
func (r release) constant(t *testing.T, declared string) uint8 {
	t.Helper()
	m := regexp.MustCompile(`(?m)^const ` + declared + ` = (\d+)$`).FindSubmatch(r.text(t, apiRecord))
	if m == nil {
		t.Fatalf("the record lacks const %s", declared)
	}
	n, _ := strconv.Atoi(string(m[1])) // the pattern has only digits
	return uint8(n)
}

// hasSubscribers reports whether the release is 0.10.0 or later. Its format
// does not tell, because 0.9.0 has the same.
func (r release) hasSubscribers(t *testing.T) bool {
	t.Helper()
	all := releases(t)
	return slices.Index(all, r) >= slices.IndexFunc(all, func(r release) bool { return r.name() == "154b648" })
}

// next returns the release that has followed.
func (r release) next(t *testing.T) release {
	t.Helper()
	all := releases(t)
	return all[slices.Index(all, r)+1]
}

// releases returns all recorded releases, oldest first.
func releases(t *testing.T) (all []release) {
	t.Helper()
	for _, line := range readLines(t, releasesRecord) {
		var r release
		if _, err := fmt.Sscan(line, &r.commit, &r.format); err != nil {
			t.Fatalf("%s: %q: %v", releasesRecord, line, err)
		}
		all = append(all, r)
	}
	return all
}

// forReleases runs test as a subtest for each release.
func forReleases(t *testing.T, test func(*testing.T, release)) {
	for _, r := range releases(t) {
		t.Run(r.name(), func(t *testing.T) { test(t, r) })
	}
}
