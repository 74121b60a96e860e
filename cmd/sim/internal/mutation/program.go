package mutation

import (
	"cmp"
	_ "embed"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/planted/overlay"
)

const (
	mutantsMax = 1 << 16 // as in package switches
	groupMax   = 16      // mutants that are on in one run

	exitInconclusive = 3
)

var (
	//go:embed switches/switches.go
	switchesSource string

	packageClause = regexp.MustCompile(`(?m)^package \w+`)
	failureLine   = regexp.MustCompile(`(?m)^(  \S+ at |hang:|panic:|fatal error:).{0,100}`)
)

// Program is a build with mutants. Its environment variable MUTANTS has the IDs
// of those that are on.
type Program struct {
	Path    string
	mutants []*Mutant
}

// run is a command line of the program, and what it does with all mutants off.
type run struct {
	args    string
	failure string
	cost    time.Duration // of CPU
	counts  []byte        // by ID, how often the mutant would make a difference
}

// Build compiles the package main with the mutants into the directory dir,
// whose path is absolute. The source stays as it is.
func Build(root, main, dir string, mutants []*Mutant) (*Program, error) {
	if len(mutants) == 0 || len(mutants) > mutantsMax {
		return nil, fmt.Errorf("found %d mutants in simulated code, but a build needs 1 to %d", len(mutants), mutantsMax)
	}
	edits := map[string][]edit{}
	seen := map[string]bool{}
	for id, m := range mutants {
		key := fmt.Sprint(m.File, m.edits)
		if seen[key] {
			return nil, fmt.Errorf("two samples overlap in %s: name each package once", m.File)
		}
		seen[key] = true
		m.ID = id
		for _, e := range m.edits {
			e.text = strings.ReplaceAll(e.text, "#", strconv.Itoa(id))
			edits[m.File] = append(edits[m.File], e)
		}
	}
	o := overlay.Checkout(root).Replace(map[string]string{"internal/switches/switches.go": switchesSource})
	for file := range edits {
		source, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		o.Files[file] = apply(source, edits[file])
	}
	index, err := o.Write(filepath.Join(dir, "overlay"))
	if err != nil {
		return nil, err
	}
	p := &Program{Path: filepath.Join(dir, "sim"), mutants: mutants}
	_, err = output(root, "go", "build", "-overlay", index, "-o", p.Path, main)
	return p, err
}

// apply returns the edited source, in which every line keeps its number.
func apply(source []byte, edits []edit) string {
	edits = append(edits, edit{offset: packageClause.FindIndex(source)[1], text: `; import _mutant "github.com/mortarmq/mortarmq/internal/switches"`})
	slices.SortFunc(edits, func(a, b edit) int { return cmp.Or(b.offset-a.offset, b.order-a.order) })
	for _, e := range edits {
		source = slices.Replace(source, e.offset, e.offset+e.length, []byte(e.text)...)
	}
	return string(source)
}

// Test runs each command line once to see which mutants it reaches. Then it
// tries each mutant on those runs, until one fails or it has survived enough.
func (p *Program) Test(commandLines []string, tries, workers int, log io.Writer) error {
	var pool errgroup.Group
	pool.SetLimit(workers)
	var runs []*run
	for _, args := range commandLines {
		r := &run{args: args}
		runs = append(runs, r)
		pool.Go(func() error { return p.survey(r) })
	}
	if err := pool.Wait(); err != nil {
		return err
	}
	for _, r := range runs {
		if r.failure != "" {
			fmt.Fprintf(log, "skipping %s, which fails without a mutant: %s\n", r.args, r.failure)
		}
	}
	for _, m := range p.mutants {
		m.untried = slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return r.failure != "" || r.counts[m.ID] == 0 })
		m.Reached = len(m.untried)
		promise := func(r *run) float64 { return math.Sqrt(float64(r.counts[m.ID])) / r.cost.Seconds() }
		slices.SortStableFunc(m.untried, func(a, b *run) int { return cmp.Compare(promise(b), promise(a)) })
	}
	for round := range tries {
		alive := slices.DeleteFunc(slices.Clone(p.mutants), func(m *Mutant) bool { return m.KilledBy != "" || len(m.untried) == 0 })
		if len(alive) == 0 {
			break
		}
		fmt.Fprintf(log, "try %d: %d mutants\n", round+1, len(alive))
		// The mutants with the fewest runs choose, and the others join them.
		slices.SortStableFunc(alive, func(a, b *Mutant) int { return a.Reached - b.Reached })
		for len(alive) > 0 {
			r := alive[0].untried[0]
			var group []*Mutant
			// Most mutants die in their first runs, so groups begin small.
			group, alive = takeGroup(alive, r, min(round+1, groupMax))
			pool.Go(func() error { return p.try(r, group) })
		}
		if err := pool.Wait(); err != nil {
			return err
		}
	}
	return nil
}

func (p *Program) survey(r *run) error {
	f, err := os.CreateTemp(filepath.Dir(p.Path), "counts")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := f.Truncate(mutantsMax); err != nil {
		return err
	}
	r.failure, r.cost, err = p.execute(r, "MUTANTS=", "MUTANTS_CPU=5m", "MUTANTS_COUNTS="+f.Name())
	if err != nil {
		return err
	}
	r.counts = make([]byte, len(p.mutants))
	_, err = io.ReadFull(f, r.counts)
	return err
}

// takeGroup assigns r to at most size mutants that have yet to try it.
func takeGroup(mutants []*Mutant, r *run, size int) (group, rest []*Mutant) {
	for _, m := range mutants {
		if i := slices.Index(m.untried, r); i >= 0 && len(group) < size {
			m.untried = slices.Delete(m.untried, i, i+1)
			group = append(group, m)
		} else {
			rest = append(rest, m)
		}
	}
	return group, rest
}

// try runs r with a group of mutants on, and bisects the group if it fails. One
// mutant may hide another, but none is killed unless it fails alone.
func (p *Program) try(r *run, group []*Mutant) error {
	on := "MUTANTS="
	for _, m := range group {
		on += fmt.Sprint(m.ID, " ")
	}
	failure, _, err := p.execute(r, on, fmt.Sprint("MUTANTS_CPU=", 10*r.cost+time.Second))
	switch {
	case err != nil:
		return err
	case failure == "":
		for _, m := range group {
			m.Tries++
		}
	case len(group) == 1:
		group[0].KilledBy = r.args + ": " + failure
	default:
		return cmp.Or(p.try(r, group[:len(group)/2]), p.try(r, group[len(group)/2:]))
	}
	return nil
}

// execute runs the program. A check that gives up is no failure, because it has
// found nothing.
func (p *Program) execute(r *run, env ...string) (failure string, cost time.Duration, err error) {
	cmd := exec.Command(p.Path, strings.Fields(r.args)...)
	cmd.Dir = filepath.Dir(p.Path)
	cmd.Env = append(append(os.Environ(), "GOMAXPROCS=1"), env...)
	out, err := cmd.CombinedOutput()
	state := cmd.ProcessState
	if state == nil {
		return "", 0, err
	}
	if !state.Success() && state.ExitCode() != exitInconclusive {
		failure = cmp.Or(strings.TrimSpace(string(failureLine.Find(out))), state.String())
	}
	return failure, state.UserTime() + state.SystemTime(), nil
}
