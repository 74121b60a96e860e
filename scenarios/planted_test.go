//go:build faults

package scenarios

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/mortarmq/mortarmq/internal/planted/overlay"
	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// TestMain lets this binary run a scenario with a planted bug. Each bug needs a
// process of its own, because it cannot be switched off.
func TestMain(m *testing.M) {
	overlay.RerunTests()
	if bug := os.Getenv("SCENARIO_PLANTED"); bug != "" {
		os.Exit(replay(bug, os.Getenv("SCENARIO")))
	}
	os.Exit(m.Run())
}

// replay plants a bug, runs a scenario, and prints what broke.
func replay(bug, name string) int {
	text, err := os.ReadFile(name + ".txt")
	if err == nil {
		err = sim.Plant(bug)
	}
	if err != nil {
		fmt.Println(err)
		return 2
	}
	p, err := plan.Parse(string(text))
	if err != nil {
		fmt.Println(err)
		return 2
	}
	r := sim.Run(p, sim.Options{})
	fmt.Println(r.Property, r.What)
	return int(sim.Verdict(p, r))
}

// Goal: each scenario that the file of a planted bug names breaks with that
// bug.
func TestScenariosSee(t *testing.T) {
	bugs, err := overlay.Checkout("..").Bugs()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		for _, scenario := range b.Scenarios {
			t.Run(scenario+"/"+b.Name, func(t *testing.T) {
				t.Parallel() // each runs in a process of its own
				cmd := exec.Command(os.Args[0])
				cmd.Env = append(os.Environ(), "SCENARIO_PLANTED="+b.Name, "SCENARIO="+scenario)
				out, err := cmd.CombinedOutput()
				if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() != int(sim.Broke) {
					t.Fatalf("it holds: %v %s", err, out)
				}
				t.Logf("%s", out)
			})
		}
	}
}
