//go:build unix

package mutation

import (
	"cmp"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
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
	s.Packages = []string{"."}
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
	mutants, _, err := Sample{Packages: []string{"."}, Size: 100}.Draw(root, ".")
	must(t, err)
	p, err := Build(root, ".", t.TempDir(), mutants)
	must(t, err)
	var log strings.Builder
	judge := p.Commands("words", [][]string{{"broken"}, {"a"}, {"ab"}, {"abc"}}, 2)
	must(t, (&Trial{Program: p, Judges: []*Judge{judge}, Workers: 2, Log: &log}).Run())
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

	// Mutants that have survived a run share the next one.
	guilty, innocent := &Mutant{ID: 0, Line: 1, Tries: 1}, &Mutant{ID: 2, Line: 2, Tries: 1}
	p.mutants = []*Mutant{innocent, guilty, {KilledBy: "an earlier judge"}}
	must(t, (&Trial{Program: p, Judges: []*Judge{p.Commands("word", [][]string{{"a"}}, 1)}, Workers: 1, Log: &log}).Run())
	if guilty.KilledBy == "" || innocent.KilledBy != "" || innocent.Tries != 2 {
		t.Errorf("guilty %+v, innocent %+v", guilty, innocent)
	}
}

// operands has a test for some operands, and checks another when it runs.
var operands = map[string]string{
	"rules.go": `package main

type flag bool

func allows(a, b, c, d flag) flag { return a && b && c || d }

func clamp(n uint8) uint8 { return max(min(n, 9, 200), 2) * min(1, 3) }
`,
	"main.go": `package main

func main() {
	if clamp(0) != 2 {
		panic("too small")
	}
}
`,
	"rules_test.go": `package main

import (
	"os"
	"testing"
)

func TestRules(t *testing.T) {
	os.WriteFile("ran", nil, 0o644)
	if allows(false, true, true, false) || !allows(true, true, true, false) || clamp(5) != 5 || clamp(10) != 9 {
		t.Fail()
	}
}

func TestFailsOnce(t *testing.T) {
	if allows(true, false, true, false) && os.Mkdir("failed", 0o755) == nil {
		t.Fail()
	}
}
`,
}

// Goal: each operand has a mutant, the first judge that kills it gets the
// credit, a test that fails only once kills nothing, and a resumed trial has
// the same verdicts without running a test again.
func TestOperandsAndJudges(t *testing.T) {
	testtime.Heavy(t)
	root, dir := newModule(t), t.TempDir()
	for name, text := range operands {
		must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
	want := map[string]string{
		"drop from && `a`": "tests", "drop from && `b`": "", "drop from && `c`": "",
		"drop from || `a && b && c`": "tests", "drop from || `d`": "",
		"drop from min `n`": "tests", "drop from min `9`": "tests", "drop from min `200`": "",
		"drop from max `min(n, 9, 200)`": "tests", "drop from max `2`": "program",
	}
	for _, resume := range []bool{false, true} {
		sample := Sample{Packages: []string{"rules.go"}, Size: 100}
		mutants, _, err := sample.Draw(root, ".")
		must(t, err)
		p, err := Build(root, ".", dir, mutants)
		must(t, err)
		tests, err := p.Tests(sample.Patterns())
		must(t, err)
		judges := []*Judge{tests, p.Commands("program", [][]string{nil}, 1)}
		must(t, (&Trial{Program: p, Judges: judges, Workers: 2, Resume: resume, Log: io.Discard}).Run())
		got := map[string]string{}
		for _, m := range mutants {
			got[m.Change] = cmp.Or(m.Judge, &Judge{}).Name
		}
		if ran := os.Remove(filepath.Join(root, "ran")) == nil; ran == resume || !maps.Equal(got, want) {
			t.Errorf("resume %v: tests ran %v, verdicts %q", resume, ran, got)
		}
	}
}

// Goal: a misspelled file is an error, and not an empty sample.
func TestUnknownFile(t *testing.T) {
	_, _, err := Sample{Packages: []string{"mian.go"}, Size: 1}.Draw(newModule(t), ".")
	if err == nil || !strings.Contains(err.Error(), "mian.go is not a source file") {
		t.Fatal(err)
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

// Goal: neither a busy machine nor a mere change of timing kills a mutant.
func TestFailuresThatDoNotKill(t *testing.T) {
	shell := func(script string) (outcome, error) {
		return (&run{path: "sh", args: []string{"-c", script}}).execute()
	}
	for script, want := range map[string]string{
		"echo '  durable at 1 s'; exit 1":      "durable at 1 s",
		"echo '  reach at 0 s'; exit 1":        "",
		"echo 'panic: test timed out'; exit 2": "",
		"exit 3":                               "",
	} {
		if o, err := shell(script); err != nil || o.Failure != want {
			t.Errorf("%s: failure %q, error %v", script, o.Failure, err)
		}
	}
	if _, err := shell("kill -9 $$"); err == nil {
		t.Error("a process that a signal has ended gets a verdict")
	}
}

// Goal: mutants share no run in which one is likely to hide the other.
func TestGroups(t *testing.T) {
	short, long := &run{isTest: true}, &run{isTest: true, baseline: outcome{Cost: shortTest}}
	group, other := []*Mutant{{Line: 1}}, &Mutant{Line: 2, Tries: 5}
	if !mayJoin(long, group, other) || mayJoin(short, group, other) || mayJoin(long, group, &Mutant{Line: 1, Tries: 5}) {
		t.Error("only mutants of different lines may share a test, and only a long one")
	}
}
