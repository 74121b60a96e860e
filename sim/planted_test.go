//go:build faults

package sim_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

var rewrite = flag.Bool("rewrite", false, "add the seeds that catch planted bugs to "+hintsFile+", and write their rows of "+pageFile)

var shrink = flag.Bool("shrink", true, "without -short: shrink the first plan that catches each planted bug")

// hintsFile has seeds that once caught each bug. With -short they run first.
// They change only the order of the search: a stale one costs time.
const hintsFile = "testdata/planted_seeds.json"

// hintsMax is how many seeds are kept for a bug.
const hintsMax = 8

// starts are the seeds from which a planted bug is searched for.
var starts = []uint64{1, 100_001, 200_001, 300_001, 400_001}

// caughtWithin is the most seeds that a planted bug may take.
const caughtWithin = 1000

// TestMain lets this binary search for one bug. Each bug needs a process of its
// own, because the state of failpoint is global.
func TestMain(m *testing.M) {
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
	Bug    sim.Bug
	Start  uint64
	Hints  []uint64
	Shrink bool // the plan that catches it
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

// run plants the bug, and runs seeds until a property breaks that is there for
// it. A seed that breaks another property does not count, and must hold without
// the bug.
func (s *search) run(c *catch) error {
	if err := sim.Plant(s.Bug.Name); err != nil {
		return err
	}
	draw := plan.Draw
	if s.Bug.NeedsCluster() {
		draw = plan.DrawCluster
	}
	*c = notCaught
	c.Others = map[string]int{}
	for i, seed := range s.seeds() {
		r := sim.Run(draw(seed), sim.Options{})
		if r.Status != sim.Broke {
			continue
		}
		for _, f := range r.All {
			if f.Property == s.Bug.Property || slices.Contains(s.Bug.Also, f.Property) {
				c.Took, c.Seed, c.Property = i+1, seed, f.Property
				return s.shrink(draw(seed), r, c)
			}
		}
		c.Others[r.Property]++
		fault.Pull(s.Bug.Name)
		if r := sim.Run(draw(seed), sim.Options{}); r.Status == sim.Broke {
			return fmt.Errorf("seed %d breaks without the bug: %s: %s", seed, r.Property, r.What)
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

// hints is the content of hintsFile.
type hints struct {
	mu    sync.Mutex
	seeds map[string][]uint64
}

func readHints(t *testing.T) *hints {
	h := new(hints)
	text, err := os.ReadFile(hintsFile)
	if err == nil {
		err = json.Unmarshal(text, &h.seeds)
	}
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *hints) of(bug string) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.seeds[bug]
}

// add puts a seed first, and writes the file with a line for each bug.
func (h *hints) add(t *testing.T, bug string, seed uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	old := slices.DeleteFunc(h.seeds[bug], func(s uint64) bool { return s == seed })
	if len(old) == 0 && seed == starts[0] {
		delete(h.seeds, bug) // the search begins there anyway
	} else {
		h.seeds[bug] = append([]uint64{seed}, old[:min(len(old), hintsMax-1)]...)
	}
	text, err := json.Marshal(h.seeds)
	if err == nil {
		lines := strings.NewReplacer("{", "{\n", "],", "],\n", "}", "\n}\n").Replace(string(text))
		err = replaceFile(hintsFile, lines)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// byScenario has the planted bugs that random plans do not reach, each with the
// scenario that shows it.
var byScenario = map[string]string{
	"rewrite_header_before_sync":   "short_life", // with --enumerate
	"tick_only_for_deferred":       "delayed_without_a_group",
	"lowest_suspected":             "oldest_delivery_charged",
	"repair_only_from_whole_nodes": "cluster_rot_on_all_nodes",
	"drop_without_third":           "cluster_full_follower_and_lost_disk",
	"dropped_node_votes":           "cluster_follower_full_retention",
	"restarted_majority_elects":    "cluster_lying_leader_and_laggard",
	"restarted_follower_counts":    "cluster_lie_and_deposed_leader",
	"ahead_node_ignored":           "cluster_lie_and_one_link_down",
	"only_own_write_timed":         "cluster_leader_disk_hangs_idle",
	"only_whole_messages_heard":    "cluster_large_entry_narrow_links",
	"catchup_over_newer_log":       "cluster_checkpoint_behind_own_log",
	"leader_lease_on_wall_clock":   "cluster_lease_and_wall_clock",
	"full_journal_stays_full":      "journal_full_and_idle",
	"credit_not_shared":            "handler_never_ends",
	"outage_is_no_pause":           "jobs_over_long_downtime",
	"extend_sets_no_timer":         "lease_shortened_by_extend",
	"job_never_suspect":            "poison_job_among_others",
	"idle_after_check":             "worker_idle_only_without_jobs",
	"journal_files_not_counted":    "publishes_fill_the_disk",
	"files_without_generation":     "topic_ids_come_back",
}

// Goal: random plans catch every planted bug within a thousand seeds, from each
// of five starts (from one with -short), by a property that is there for it.
func TestPlanted(t *testing.T) {
	known := readHints(t)
	for _, b := range sim.Planted() {
		t.Run(b.Name, func(t *testing.T) {
			if scenario := byScenario[b.Name]; scenario != "" {
				if *rewrite {
					scenarioRow(b, scenario).writeTo(t, pageFile)
				}
				t.Skipf("random plans do not reach it: scenarios/%s.txt shows it", scenario)
			}
			t.Parallel() // each runs in a process of its own
			first := search{Bug: b, Start: starts[0], Shrink: *shrink}
			if testing.Short() {
				first.Hints, first.Shrink = known.of(b.Name), slices.Contains(shrunkAlways, b.Name)
			}
			catches := []catch{first.inProcess(t)}
			if *rewrite && !t.Failed() {
				known.add(t, b.Name, catches[0].Seed)
			}
			r := newRow(b) // a search with hints measures nothing
			if !testing.Short() {
				for _, start := range starts[1:] {
					catches = append(catches, (&search{Bug: b, Start: start}).inProcess(t))
				}
				r = measuredRow(b, catches)
				t.Log(strings.Join(r[:], " | "))
			}
			if *rewrite {
				r.writeTo(t, pageFile)
			}
		})
	}
}
