//go:build unix

package mutation

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// subject fails if it gets "broken", or if it miscounts its argument's letters.
const subject = `package main

import "os"

const isSmall = 1 < 2

func main() {
	n, unused := 0, 0
	for n < len(os.Args[1]) {
		n++
	}
	unused++
	if n >= 100 {
		n = 0
	}
	if n != len(os.Args[1]) || os.Args[1] == "broken" {
		panic("wrong")
	}
}
`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newModule(t *testing.T) string {
	root, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.WriteFile(filepath.Join(root, "go.mod"), []byte("module github.com/mortarmq/mortarmq\ngo 1.26\n"), 0o644))
	must(t, os.WriteFile(filepath.Join(root, "main.go"), []byte(subject), 0o644))
	return root
}

func changes(t *testing.T, root string, s Sample) (list []string) {
	mutants, _, err := s.Draw(root, ".")
	must(t, err)
	for _, m := range mutants {
		list = append(list, m.Change)
	}
	return list
}

// Goal: panics and hangs kill, a run that fails anyway does not, and a mutant
// is not blamed for another one in its group.
func TestVerdicts(t *testing.T) {
	root := newModule(t)
	mutants, _, err := Sample{Size: 100}.Draw(root, ".")
	must(t, err)
	p, err := Build(root, ".", t.TempDir(), mutants)
	must(t, err)
	var log strings.Builder
	must(t, p.Test([]string{"broken", "a", "ab", "abc"}, 2, 2, &log))
	if !strings.Contains(log.String(), "skipping broken") {
		t.Errorf("the log is %q", log.String())
	}
	type verdict struct {
		reached, tries int
		failure        string
	}
	want := map[string]verdict{
		"<= in `n < len(os.Args[1])`": {3, 0, "panic: wrong"},
		"drop `n++`":                  {3, 0, "hang: out of time or memory"},
		"drop `unused++`":             {3, 2, ""},
		"always `n >= 100`":           {3, 0, "panic: wrong"},
		"never `n >= 100`":            {},
		"> in `n >= 100`":             {},
		"drop `n = 0`":                {},
	}
	if len(mutants) != len(want) {
		t.Fatalf("%d mutants, want %d", len(mutants), len(want))
	}
	for _, m := range mutants {
		_, failure, _ := strings.Cut(m.KilledBy, ": ")
		if got := (verdict{m.Reached, m.Tries, failure}); got != want[m.Change] {
			t.Errorf("%s: %+v, want %+v", m.Change, got, want[m.Change])
		}
	}

	guilty, innocent := &Mutant{ID: 0}, &Mutant{ID: 2}
	must(t, p.try(&run{args: "a"}, []*Mutant{innocent, guilty}))
	if guilty.KilledBy == "" || innocent.KilledBy != "" || innocent.Tries != 1 {
		t.Errorf("guilty %+v, innocent %+v", guilty, innocent)
	}
}

// Goal: the seed decides the sample.
func TestSampleSeed(t *testing.T) {
	root := newModule(t)
	draw := func(seed uint64) []string { return changes(t, root, Sample{Size: 3, Seed: seed}) }
	if first := draw(1); len(first) != 3 || !slices.Equal(first, draw(1)) || slices.Equal(first, draw(2)) {
		t.Errorf("seed 1 draws %q and %q, and seed 2 %q", first, draw(1), draw(2))
	}
}

// Goal: with Since, only changed lines are mutated.
func TestSince(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	root := newModule(t)
	tree, err := output(root, "sh", "-c", "unset GIT_DIR GIT_INDEX_FILE; git init -q && git add . && git write-tree")
	must(t, err)
	must(t, os.WriteFile(filepath.Join(root, "main.go"), []byte(strings.Replace(subject, "unused++", "unused--", 1)), 0o644))
	if got := changes(t, root, Sample{Size: 100, Since: strings.TrimSpace(tree)}); !slices.Equal(got, []string{"drop `unused--`"}) {
		t.Errorf("got %q", got)
	}
}
