//go:build faults

package sim_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/planted"
	"github.com/mortarmq/mortarmq/internal/planted/overlay"
	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

var rewrite = flag.Bool("rewrite", false, "note the seed that catches a planted bug in the bug's file")

var shrink = flag.Bool("shrink", true, "without -short: shrink the first plan that catches each planted bug")

// hintsMax is how many seeds are kept for a bug.
const hintsMax = 8

// starts are the seeds from which a planted bug is searched for.
var starts = []uint64{1, 100_001, 200_001, 300_001, 400_001}

// caughtWithin is the most seeds that a planted bug may take.
const caughtWithin = 1000

// TestMain lets this binary search for one bug. Each bug needs a process of its
// own, because the state of failpoint is global.
func TestMain(m *testing.M) {
	overlay.RerunTests()
	if text := os.Getenv("SIM_PLANTED"); text != "" {
		var s search
		var c catch
		err := json.Unmarshal([]byte(text), &s)
		if err == nil {
			err = s.run(&c)
		}
		if err == nil {
			err = json.NewEncoder(os.Stdout).Encode(c)
		}
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// search looks for a bug in caughtWithin seeds from Start on.
type search struct {
	Bug    planted.Bug
	Start  uint64
	Hints  []uint64 // seeds to try first
	Shrink bool     // the plan that catches it
}

// catch is the result of a search.
type catch struct {
	Took     int // seeds
	Seed     uint64
	Property string
	Others   map[string]int // properties that broke and do not count

	Events, ShrinkRuns int // of the shrunk plan
	ShrinkSeconds      float64
}

var notCaught = catch{Took: caughtWithin + 1, Property: "nothing"}

// seeds returns the seeds in the order in which they run.
func (s *search) seeds() []uint64 {
	seeds := slices.Clone(s.Hints) // the newest first
	for seed := s.Start; seed < s.Start+caughtWithin; seed++ {
		if !slices.Contains(s.Hints, seed) {
			seeds = append(seeds, seed)
		}
	}
	return slices.DeleteFunc(seeds, func(seed uint64) bool { return seed < s.Start || seed >= s.Start+caughtWithin })
}

// plans yields the plans of those seeds, each with the index of its seed. A
// seed with variety also runs without it, since it may have been noted so.
func (s *search) plans(yield func(int, *plan.Plan) bool) {
	draw := plan.Draw
	if s.Bug.Cluster {
		draw = plan.DrawCluster
	}
	for i, seed := range s.seeds() {
		p := draw(seed)
		if p.Knob("variety") != 0 && !yield(i, plan.DrawWithoutVariety(seed, s.Bug.Cluster)) {
			return
		}
		if !yield(i, p) {
			return
		}
	}
}

// run plants the bug, and runs seeds until a property breaks that is there for
// it. A seed that breaks another property does not count, and must hold without
// the bug.
func (s *search) run(c *catch) error {
	if err := sim.Plant(s.Bug.Name); err != nil {
		return err
	}
	*c = notCaught
	c.Others = map[string]int{}
	for i, p := range s.plans {
		r := sim.Run(p, sim.Options{})
		if r.Status != sim.Broke {
			continue
		}
		for _, f := range r.All {
			if f.Property == s.Bug.Property || slices.Contains(s.Bug.Also, f.Property) {
				c.Took, c.Seed, c.Property = i+1, p.Seed, f.Property
				return s.shrink(p, r, c)
			}
		}
		c.Others[r.Property]++
		fault.Pull(s.Bug.Name)
		if r := sim.Run(p, sim.Options{}); r.Status == sim.Broke {
			return fmt.Errorf("seed %d breaks without the bug: %s: %s", p.Seed, r.Property, r.What)
		}
		if err := fault.Plant(s.Bug.Name); err != nil {
			return err
		}
	}
	return nil
}

// shrink shrinks the plan that has caught the bug, if that is asked for. The
// text of the result must be a scenario that breaks the same property.
func (s *search) shrink(p *plan.Plan, r *sim.Result, c *catch) error {
	if !s.Shrink {
		return nil
	}
	start := time.Now()
	small, result, runs := sim.Shrink(p, r, sim.ShrinkRuns)
	c.Events, c.ShrinkRuns, c.ShrinkSeconds = len(small.Events), runs, time.Since(start).Seconds()
	scenario, err := plan.Parse(sim.Scenario(small, result))
	if err == nil && (scenario.Title == "" || len(scenario.Events) >= len(p.Events) || sim.Run(scenario, sim.Options{}).Property != r.Property) {
		err = fmt.Errorf("no smaller scenario that breaks %s:\n%s", r.Property, scenario)
	}
	return err
}

// shrunkAlways are the bugs whose plans are shrunk with -short, too.
var shrunkAlways = []string{"ack_floor_off_by_one", "dead_letter_twice", "ledger_not_replayed", "replica_vote_for_shorter_log"}

// inProcess runs the search in a process of its own.
func (s *search) inProcess(t *testing.T) (c catch) {
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "GOGC=600", "SIM_PLANTED="+string(text))
	out, err := cmd.CombinedOutput()
	if err == nil {
		err = json.Unmarshal(out, &c)
	}
	if err != nil {
		t.Fatalf("from seed %d: %v: %s", s.Start, err, out)
	}
	if c.Took > caughtWithin {
		t.Errorf("from seed %d: not caught within %d seeds; other properties that broke: %v", s.Start, caughtWithin, c.Others)
	} else {
		t.Logf("caught after %d seeds, in seed %d, by %s", c.Took, c.Seed, c.Property)
	}
	if c.ShrinkRuns > 0 {
		t.Logf("shrunk to %d events, in %d runs and %.1f s", c.Events, c.ShrinkRuns, c.ShrinkSeconds)
	}
	return c
}

// noteSeed makes seed the first of the seeds in the bug's file.
func noteSeed(t *testing.T, b planted.Bug, seed uint64) {
	older := slices.DeleteFunc(slices.Clone(b.Seeds), func(s uint64) bool { return s == seed })
	if len(older) == 0 && seed == starts[0] {
		return // the search begins there anyway
	}
	seeds := append([]uint64{seed}, older[:min(len(older), hintsMax-1)]...)
	data, err := os.ReadFile("../" + b.File())
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`(?m)^seeds:.*\n`).ReplaceAllString(string(data), "")
	fields := regexp.MustCompile(`(?m)(^(property|also|nodes):.*\n)+`).FindString(text)
	text = strings.Replace(text, fields, fields+"seeds: "+strings.Trim(fmt.Sprint(seeds), "[]")+"\n", 1)
	if err := os.WriteFile("../"+b.File(), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Goal: random plans catch every planted bug within a thousand seeds, from each
// of five starts (from one with -short), by a property that is there for it.
func TestPlanted(t *testing.T) {
	bugs, err := overlay.Checkout("..").Bugs()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		if b.Property == "" {
			continue
		}
		t.Run(b.Name, func(t *testing.T) {
			if b.NoSeeds {
				t.Skip("random plans do not reach it: go test -tags faults ./scenarios -run ScenariosSee")
			}
			t.Parallel() // each runs in a process of its own
			first := search{Bug: b, Start: starts[0], Shrink: *shrink}
			if testing.Short() {
				first.Hints, first.Shrink = b.Seeds, slices.Contains(shrunkAlways, b.Name)
			}
			caught := first.inProcess(t)
			if *rewrite && !t.Failed() {
				noteSeed(t, b, caught.Seed)
			}
			if testing.Short() {
				return
			}
			took := []int{caught.Took}
			for _, start := range starts[1:] {
				took = append(took, (&search{Bug: b, Start: start}).inProcess(t).Took)
			}
			slices.Sort(took)
			t.Logf("seeds until it is caught: median %d, worst %d", took[len(took)/2], took[len(took)-1])
		})
	}
}
