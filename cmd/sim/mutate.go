package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/cmd/sim/internal/mutation"
	"github.com/mortarmq/mortarmq/internal/planted/overlay"
)

const mutateUsage = `Put mechanical bugs into the broker, and list which of them the simulator finds.

  sim mutate --packages ./node/store/...,./node/retention
  sim mutate --since HEAD~10

It needs Unix, a checkout and the go command. Survivors do not change the exit code.

`

const machineSeedsPerRun = 25

// runMutate runs the command "sim mutate".
func (c *config) runMutate(args []string) error {
	var sample mutation.Sample
	f := pflag.NewFlagSet("sim mutate", pflag.ContinueOnError)
	packages := f.StringArray("packages", []string{"./node/...,./client/core"}, "the packages of one sample, with commas; repeat it for more samples")
	f.StringVar(&sample.Since, "since", "", "mutate only the lines that git diff shows since this commit")
	f.IntVar(&sample.Size, "sample", 100, "the number of mutants in each sample")
	f.Uint64Var(&sample.Seed, "sample-seed", 1, "the seed that draws the mutants")
	f.StringVar(&c.seeds, "seeds", "1..300", "run seeds A..B: odd ones on one node, even ones on three")
	with := f.String("with", "", usageWith)
	tries := f.Int("tries", 30, "the most runs that one mutant is tried on")
	f.IntVar(&c.workers, "workers", runtime.GOMAXPROCS(0), "number of runs in parallel")
	f.StringVar(&c.out, "dir", "sim-failures/mutants", "the directory for the mutated program")
	if err := c.parseFlags(f, mutateUsage, args); err != nil {
		return err
	}
	if min(sample.Size, *tries, c.workers) < 1 {
		return errors.New("--sample, --tries and --workers must be at least 1")
	}
	first, last, seedsErr := parseSeeds(c.seeds)
	root, rootErr := overlay.Find()
	dir, dirErr := filepath.Abs(c.out)
	if err := errors.Join(seedsErr, rootErr, dirErr); err != nil {
		return err
	}
	var runs []string
	for seed := first; seed <= last; seed++ {
		c.cluster = seed%2 == 0
		if *with == "" || slices.Contains(c.draw(seed).Shape(), *with) {
			runs = append(runs, c.seedArgs(seed))
		}
	}
	if len(runs) == 0 {
		return fmt.Errorf("no plan of these seeds has the event %q", *with)
	}
	// The small simulator is cheap and so goes first. It gets a third of the
	// tries, because it cannot see all that the large one sees.
	for i := range uint64(*tries / 3) {
		from := first + i*machineSeedsPerRun
		runs = append(runs, fmt.Sprintf("--machine --seeds %d..%d", from, from+machineSeedsPerRun-1))
	}

	var samples [][]*mutation.Mutant
	for _, list := range *packages {
		sample.Packages = strings.Split(list, ",")
		mutants, total, err := sample.Draw(string(root), "./cmd/sim")
		if err != nil {
			return err
		}
		fmt.Fprintf(c.stderr, "%s: %d of %d mutants\n", list, len(mutants), total)
		samples = append(samples, mutants)
	}
	program, err := mutation.Build(string(root), "./cmd/sim", dir, slices.Concat(samples...))
	if err != nil {
		return err
	}
	fmt.Fprintf(c.stderr, "making %d runs to see which mutants they reach\n", len(runs))
	if err := program.Test(runs, *tries, c.workers, c.stderr); err != nil {
		return err
	}
	for i, mutants := range samples {
		c.printMutants((*packages)[i], mutants)
	}
	fmt.Fprintf(c.stdout, "run one mutant: MUTANTS=ID %s -seed N\n", program.Path)
	return nil
}

func (c *config) printMutants(title string, mutants []*mutation.Mutant) {
	var killed, survived, unreached []string
	for _, m := range mutants {
		what := fmt.Sprintf("%d %s:%d: %s", m.ID, m.File, m.Line, m.Change)
		switch {
		case m.KilledBy != "":
			killed = append(killed, fmt.Sprintf("killed %s in try %d by %s\n", what, m.Tries+1, m.KilledBy))
		case m.Reached > 0:
			survived = append(survived, fmt.Sprintf("survived %s in %d of the %d runs that reach it\n", what, m.Tries, m.Reached))
		default:
			unreached = append(unreached, fmt.Sprintf("unreached %s\n", what))
		}
	}
	fmt.Fprint(c.stdout, strings.Join(slices.Concat(killed, survived, unreached), ""))
	fmt.Fprintf(c.stdout, "%s: %d killed, %d survived, %d unreached\n", title, len(killed), len(survived), len(unreached))
}
