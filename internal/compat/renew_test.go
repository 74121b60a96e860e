//go:build linux || darwin

package compat

import (
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
)

var renew = flag.String("release", "", "with -run Renew: make the records from this commit")

// TestRenew is no test. It writes the records of a release, from the tree and
// the programs of its commit.
func TestRenew(t *testing.T) {
	if *renew == "" {
		t.Skip("only with -release COMMIT")
	}
	commit, err := git("rev-parse", "--verify", *renew+"^{commit}")
	if err != nil {
		t.Fatalf("-release %s: git knows no such commit", *renew)
	}
	tree := t.TempDir()
	checkOut(t, strings.TrimSpace(string(commit)), tree)
	write(t, releaseRecord, commit)
	p := build(t, tree, t.TempDir(), "./cmd/...")

	write(t, apiRecord, recordAPI(t, tree))
	writeLines(t, interfaceRecord, interfaceOf(t, tree, p).lines())
	write(t, plansRecord, recordPlans(t, tree, p))
	recordStored(t, p, storedBy(t))
	writeLines(t, frozenRecord, recordFrozen(t, tree))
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
