//go:build faults

package sim_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// starts are the seeds from which a planted bug is searched for.
var starts = []uint64{1, 100_001, 200_001, 300_001, 400_001}

// caughtWithin is the most seeds that a planted bug may take.
const caughtWithin = 1000

// TestMain lets this binary search for one bug. Each bug needs a process of its
// own, because the state of failpoint is global.
func TestMain(m *testing.M) {
	if name := os.Getenv("SIM_PLANTED"); name != "" {
		os.Exit(search(name))
	}
	os.Exit(m.Run())
}

// search plants a bug and runs seeds until one breaks. It prints how many seeds
// that took, and which property broke.
func search(name string) int {
	if err := sim.Plant(name); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	start, err := strconv.ParseUint(os.Getenv("SIM_START"), 10, 64)
	if err != nil {
		return 2
	}
	draw := plan.Draw
	if (sim.Bug{Name: name}).NeedsCluster() {
		draw = plan.DrawCluster
	}
	for n := range uint64(caughtWithin) {
		if r := sim.Run(draw(start+n), sim.Options{}); r.Status == sim.Broke {
			fmt.Printf("%d %s\n", n+1, catcher(name, r))
			return 0
		}
	}
	return 1
}

// catcher returns the broken property that is there for the bug, or the first
// that broke if none is.
func catcher(name string, r *sim.Result) string {
	for _, b := range sim.Planted() {
		if b.Name != name {
			continue
		}
		for _, p := range append([]string{b.Property}, b.Also...) {
			for _, f := range r.All {
				if f.Property == p {
					return p
				}
			}
		}
	}
	return r.Property
}

// byScenario has the planted bugs that random plans do not reach, each with the
// scenario that shows it.
var byScenario = map[string]string{
	"lowest_suspected":             "oldest_delivery_charged",
	"repair_only_from_whole_nodes": "cluster_rot_on_all_nodes",
	"restarted_majority_elects":    "cluster_lying_leader_and_laggard",
	"credit_not_shared":            "handler_never_ends",
	"journal_files_not_counted":    "publishes_fill_the_disk",
}

// Goal: random plans catch every planted bug within a thousand seeds, from each
// of five starts (from one with -short), by a property that is there for it.
func TestPlanted(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	from := starts
	if testing.Short() {
		from = starts[:1]
	}
	for _, b := range sim.Planted() {
		t.Run(b.Name, func(t *testing.T) {
			if scenario := byScenario[b.Name]; scenario != "" {
				t.Skipf("random plans do not reach it: scenarios/%s.txt shows it", scenario)
			}
			t.Parallel() // each runs in a process of its own
			var took []int
			by := map[string]int{}
			for _, start := range from {
				cmd := exec.Command(self)
				cmd.Dir = filepath.Dir(self)
				cmd.Env = append(os.Environ(), "SIM_PLANTED="+b.Name, fmt.Sprintf("SIM_START=%d", start))
				out, err := cmd.CombinedOutput()
				var n int
				var property string
				if err != nil {
					t.Errorf("from seed %d: not caught within %d seeds: %v %s", start, caughtWithin, err, out)
					continue
				}
				if _, err := fmt.Sscan(string(out), &n, &property); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				if property != b.Property && !slices.Contains(b.Also, property) {
					t.Errorf("from seed %d: caught by %s: add it to Also in planted.go if it breaks for the same reason", start, property)
				}
				took = append(took, n)
				by[property]++
			}
			sort.Ints(took)
			if len(took) > 0 {
				t.Logf("caught after %d seeds in the median, %d at worst, by %v", took[len(took)/2], took[len(took)-1], by)
			}
		})
	}
}
