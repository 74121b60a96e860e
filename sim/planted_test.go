//go:build faults

package sim_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/planted"
	"github.com/mortarmq/mortarmq/internal/planted/overlay"
	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

var rewrite = flag.Bool("rewrite", false, "write a shrunk scenario for a planted bug that none catches")

// caughtWithin is the most seeds that a planted bug may take. A bug that one
// plan in 500 catches is then seldom missed by chance.
const caughtWithin = 3000

func TestMain(m *testing.M) {
	overlay.RerunTests()
	m.Run()
}

// Goal: each planted bug is caught by the scenarios that its file names.
// Without -short, random plans must catch the bugs that have no scenario.
func TestPlanted(t *testing.T) {
	bugs, err := overlay.Checkout("..").Bugs()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		b.NoSeeds = b.NoSeeds || b.Property == ""
		if len(b.Scenarios) == 0 && (testing.Short() || b.NoSeeds) {
			continue
		}
		t.Run(b.Name, func(t *testing.T) {
			if os.Getenv("SIM_PLANTED") != "" {
				trial{t, b}.run()
				return
			}
			// The switches are global, so parallel bugs need a process each.
			t.Parallel()
			cmd := exec.Command(os.Args[0], "-test.run=^TestPlanted$/^"+b.Name+"$", fmt.Sprint("-test.short=", testing.Short()), fmt.Sprint("-rewrite=", *rewrite))
			cmd.Env = append(os.Environ(), "GOGC=600", "SIM_PLANTED=1")
			out, err := cmd.CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// Goal: Shrink makes a smaller scenario of a random plan that has found a bug.
func TestPlantedShrinks(t *testing.T) {
	b := trial{t, planted.Bug{Name: "ack_before_sync", Property: sim.PropertyDurable}}
	p := b.search()
	b.must(sim.Plant(b.Name))
	defer fault.Pull(b.Name)
	small, result, _ := sim.Shrink(p, sim.Run(p, sim.Options{}), sim.ShrinkRuns)
	scenario, err := plan.Parse(sim.Scenario(small, result))
	if err != nil || scenario.Title == "" || len(scenario.Events) >= len(p.Events) || !b.isCaughtBy(scenario) {
		t.Fatalf("%v\n%s", err, small)
	}
}

// trial is the test of one bug.
type trial struct {
	t *testing.T
	planted.Bug
}

func (b trial) run() {
	if !slices.Contains(planted.Built, b.Name) {
		b.t.Fatal("its edits are stale: see go test ./internal/planted/...")
	}
	catching := slices.DeleteFunc(slices.Clone(b.Scenarios), b.hasDrifted)
	switch {
	case *rewrite && len(catching) > 0:
		b.noteScenarios(catching...)
	case *rewrite:
		b.noteScenarios(b.writeScenario(b.search()))
	case len(b.Scenarios) == 0:
		b.search()
	}
}

// hasDrifted reports whether a scenario no longer catches the bug. With
// -rewrite it first looks for a timing that does, and saves that.
func (b trial) hasDrifted(scenario string) bool {
	file := "../scenarios/" + scenario + ".txt"
	text, err := os.ReadFile(file)
	b.must(err)
	p, err := plan.Parse(string(text))
	b.must(err)
	if b.isCaughtBy(p) {
		return false
	}
	if !*rewrite {
		b.t.Errorf("%s no longer catches the bug: mend it, or try -rewrite", scenario)
		return true
	}
	for range 50 {
		if p = retimed(p); b.isCaughtBy(p) && !sim.Failed(p, sim.Run(p, sim.Options{})) {
			b.must(os.WriteFile(file, regexp.MustCompile(`(?m)^seed .*`).ReplaceAll(text, fmt.Append(nil, "seed ", p.Seed)), 0o644))
			return false
		}
	}
	return true
}

// isCaughtBy reports whether the plan, run with the bug, breaks a property that
// is there for the bug, or an expectation of its own.
func (b trial) isCaughtBy(p *plan.Plan) bool {
	b.must(fault.Plant(b.Name))
	defer fault.Pull(b.Name)
	return slices.ContainsFunc(sim.Run(p, sim.Options{}).All, func(f checker.Finding) bool {
		if b.Property == "" {
			return f.Property != sim.PropertyReach
		}
		return f.Property == b.Property || slices.Contains(b.Also, f.Property) || f.Property == sim.PropertyExpectation
	})
}

// search returns a random plan that catches the bug, and holds without it.
func (b trial) search() *plan.Plan {
	draw := plan.Draw
	if b.Cluster {
		draw = plan.DrawCluster
	}
	for seed := uint64(1); seed <= caughtWithin && !b.NoSeeds; seed++ {
		if p := draw(seed); b.isCaughtBy(p) {
			b.mustHold(p)
			fmt.Println("caught by seed", seed)
			return p
		}
	}
	b.t.Fatal(`no plan catches it: write a scenario, and put "seeds: none" into the bug's file`)
	return nil
}

// retimed returns the same events with other delays of network, disk and turns.
func retimed(p *plan.Plan) *plan.Plan {
	other := *p
	other.Seed++
	return &other
}

// writeScenario shrinks a plan that catches the bug, and returns the name under
// which it is saved.
func (b trial) writeScenario(p *plan.Plan) string {
	p.Title, p.Reach = "The planted bug "+b.Name+" is caught", nil
	// The smallest plan tends to need one lucky timing, and would drift with
	// the next change. So once a plan works with three timings, all must.
	isSteady := func(c *plan.Plan) bool { return b.isCaughtBy(retimed(c)) && b.isCaughtBy(retimed(retimed(c))) }
	steady := isSteady(p)
	p = plan.Shrink(p, func(c *plan.Plan) bool {
		if !b.isCaughtBy(c) {
			return false
		}
		if isSteady(c) {
			steady = true
			return true
		}
		return !steady
	}, sim.ShrinkRuns)
	b.mustHold(p)
	name := "planted_" + b.Name
	b.must(os.WriteFile("../scenarios/"+name+".txt", fmt.Appendf(nil, "# This plan breaks if %s.\n%s", b.What, p), 0o644))
	return name
}

// noteScenarios makes these the scenarios in the bug's file.
func (b trial) noteScenarios(names ...string) {
	data, err := os.ReadFile("../" + b.File())
	b.must(err)
	fields := regexp.MustCompile(`(?m)(^(property|also|nodes|seeds|scenarios):.*\n)+`).FindString(string(data))
	others := regexp.MustCompile(`scenarios:.*\n`).ReplaceAllString(fields, "")
	text := strings.Replace(string(data), fields, others+"scenarios: "+strings.Join(names, " ")+"\n", 1)
	b.must(os.WriteFile("../"+b.File(), []byte(text), 0o644))
}

func (b trial) mustHold(p *plan.Plan) {
	if r := sim.Run(p, sim.Options{}); r.Status == sim.Broke {
		b.t.Fatalf("this plan breaks without the bug:\n%s", sim.Scenario(p, r))
	}
}

func (b trial) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}
