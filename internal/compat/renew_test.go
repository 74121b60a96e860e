//go:build linux || darwin

package compat

import (
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
)

var (
	renew   = flag.String("release", "", "with -run Renew: add the records of this commit")
	shipped = flag.String("programs", "", "with -release: the directory with its programs; by default they are built")
)

// fleeting matches facts that depend on when retention has last run.
var fleeting = regexp.MustCompile(`\.held_by\.|: field 1 is retention$`)

// TestRenew is no test. It adds the records of a release, from the tree and the
// programs of its commit. Those of earlier releases stay.
func TestRenew(t *testing.T) {
	if *renew == "" {
		t.Skip("only with -release COMMIT")
	}
	commit, err := git("rev-parse", "--verify", *renew+"^{commit}")
	if err != nil {
		t.Fatalf("-release %s: git knows no such commit", *renew)
	}
	r, tree := release{commit: strings.TrimSpace(string(commit))}, t.TempDir()
	checkOut(t, r.commit, tree)
	p := programs(*shipped)
	if p == "" {
		p = build(t, tree, t.TempDir(), "./cmd/...")
	}

	write(t, r.record(apiRecord), recordAPI(t, tree))
	r.format = r.constant(t, "Newest uint8")
	writeLines(t, r.record(interfaceRecord), slices.DeleteFunc(interfaceOf(t, tree, p).lines(), fleeting.MatchString))
	write(t, r.record(plansRecord), recordPlans(t, tree, p))
	recordStored(t, r, p)
	writeLines(t, frozenRecord, recordFrozen(t, tree))
	if !slices.Contains(releases(t), r) {
		write(t, releasesRecord, fmt.Appendln(read(t, releasesRecord), r.commit, r.format))
		write(t, exportsRecord, nil)
	}
}

// recordPlans returns the scenarios of a tree and some random plans.
func recordPlans(t *testing.T, tree string, p programs) []byte {
	paths, err := filepath.Glob(tree + "/scenarios/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	var a txtar.Archive
	for _, path := range paths {
		a.Files = append(a.Files, txtar.File{Name: filepath.Base(path), Data: read(t, path)})
	}
	for seed := 1; seed <= 6; seed++ {
		line := fmt.Sprintf("sim --plan --seed %d --cluster=%t", seed, seed%2 == 0)
		a.Files = append(a.Files, txtar.File{Name: line, Data: []byte(p.must(t, line))})
	}
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	if _, err := z.Write(txtar.Format(&a)); errors.Join(err, z.Close()) != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}
