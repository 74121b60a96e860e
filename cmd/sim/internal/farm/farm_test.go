package farm

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// newFarm returns a farm of one worker whose results come from run. Its plans
// shrink to nothing.
func newFarm(dir string, last uint64, run func(*plan.Plan) *sim.Result) *farm {
	return &farm{Options: Options{Dir: dir, First: 1, Last: last, Workers: 1, Log: io.Discard}, run: run,
		shrink: func(p *plan.Plan, r *sim.Result, _ int) (*plan.Plan, *sim.Result, int) {
			small := *p
			small.Events = nil
			return &small, r, 0
		}}
}

func finish(t *testing.T, f *farm) *State {
	t.Helper()
	s, err := f.campaign(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// breaking returns a run function that breaks the properties of some seeds.
func breaking(properties map[uint64]string) func(*plan.Plan) *sim.Result {
	return func(p *plan.Plan) *sim.Result {
		if properties[p.Seed] == "" {
			return &sim.Result{}
		}
		return &sim.Result{Status: sim.Broke, Property: properties[p.Seed], What: "two\nlines <b>"}
	}
}

// Goal: a campaign that is killed inside a run goes on with that run.
func TestResume(t *testing.T) {
	killed := t.TempDir()
	var first *farm
	first = newFarm(t.TempDir(), 6, func(p *plan.Plan) *sim.Result {
		if p.Seed == 4 {
			if err := first.state.save(killed); err != nil {
				t.Error(err)
			}
		}
		return &sim.Result{}
	})
	finish(t, first)
	var ran []uint64
	s := finish(t, newFarm(killed, 7, func(p *plan.Plan) *sim.Result {
		ran = append(ran, p.Seed, uint64(min(2, p.Knob("nodes")+p.Knob("standbys"))))
		return &sim.Result{}
	}))
	if !slices.Equal(ran, []uint64{4, 2, 5, 1, 6, 2, 7, 1}) || s.Seeds.Runs != 7 || len(s.Open) != 0 {
		t.Fatalf("seeds, each with 2 for a cluster: %v; open: %v; %s", ran, s.Open, s.Summary())
	}
	other := newFarm(killed, 7, nil)
	other.Nodes = 3
	if _, err := other.campaign(context.Background()); err == nil || !strings.Contains(err.Error(), "another directory") {
		t.Fatalf("resumed with other nodes: %v", err)
	}
}

// Goal: equal failures are one, which is mended when all its runs hold.
func TestFailures(t *testing.T) {
	dir, properties := t.TempDir(), map[uint64]string{2: "late", 3: "durable", 5: "late"}
	for _, step := range []struct{ mend, left int }{{0, 2}, {2, 2}, {5, 1}, {3, 0}} {
		delete(properties, uint64(step.mend))
		s := finish(t, newFarm(dir, 6, breaking(properties)))
		if len(s.Failures) != 2 || s.Seeds.Failed != 3 || s.Unmended() != step.left {
			t.Fatalf("after seed %d is mended: %s", step.mend, s.Summary())
		}
	}
	page, _ := os.ReadFile(filepath.Join(dir, "index.html"))
	for _, want := range []string{"late (mended)", "lines &lt;b&gt;", `"failures/seed-2.min.txt"`, `"failures/seed-5.txt"`, "power_loss"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %s", want)
		}
	}
}

// Goal: a campaign is clean only if one build has run all its seeds, and none
// has ever failed or been inconclusive.
func TestClean(t *testing.T) {
	verdict := func(dir string, upTo uint64, run func(*plan.Plan) *sim.Result, want sim.Status) {
		t.Helper()
		f := newFarm(dir, upTo, run)
		f.OneBuild = true
		if got, why := finish(t, f).Clean(6); got != want {
			t.Errorf("%v, want %v: %s", got, want, why)
		}
	}
	held, mended := t.TempDir(), t.TempDir()
	verdict(held, 5, breaking(nil), sim.Inconclusive)
	verdict(held, 6, breaking(nil), sim.Held)
	verdict(mended, 3, breaking(map[uint64]string{2: "late"}), sim.Broke)
	verdict(mended, 6, breaking(nil), sim.Broke)
	verdict(t.TempDir(), 6, func(*plan.Plan) *sim.Result { return &sim.Result{Status: sim.Inconclusive} }, sim.Broke)

	other := newFarm(held, 7, nil)
	other.OneBuild, other.Build = true, "other"
	if _, err := other.campaign(context.Background()); err == nil || !strings.Contains(err.Error(), "fresh seeds") {
		t.Errorf("another build has resumed: %v", err)
	}
}

// Goal: a campaign in which everything fails ends at its bound.
func TestBound(t *testing.T) {
	f := newFarm(t.TempDir(), 1<<40, func(*plan.Plan) *sim.Result { return &sim.Result{Status: sim.Inconclusive} })
	f.Workers = 4
	s, err := f.campaign(context.Background())
	files, _ := os.ReadDir(filepath.Join(f.Dir, "failures"))
	if err == nil || len(files) != failedRunsMax+1 || s.Seeds.Runs+uint64(len(s.Open)) != s.Next-1 {
		t.Fatalf("%v; %d files; %s", err, len(files), s.Summary())
	}
}

// Goal: mutants come mostly from the plan that reached a rare state.
func TestGuided(t *testing.T) {
	f := newFarm(t.TempDir(), 200, func(p *plan.Plan) *sim.Result {
		if p.Seed == 10 {
			return &sim.Result{Reached: map[string]uint64{"usual": 1, "rare": 1}}
		}
		return &sim.Result{Reached: map[string]uint64{"usual": 1}}
	})
	f.GuidedPercent = 20
	s := finish(t, f)
	if m := s.Mutants; m.Runs < 30 || m.Reached["rare"] < m.Runs*3/4 {
		t.Fatalf("%d of %d mutants", m.Reached["rare"], m.Runs)
	}
	if rare := s.Until["rare"]; s.Until["usual"] != (Until{1, 10}) || rare.First < 10 || rare.Tenth < rare.First+9 {
		t.Fatalf("runs until the states were reached: %v", s.Until)
	}
}

// Goal: With leaves out the seeds that lack an event, and only those.
func TestWith(t *testing.T) {
	var ran, want []uint64
	f := newFarm(t.TempDir(), 60, func(p *plan.Plan) *sim.Result {
		ran = append(ran, p.Seed)
		return &sim.Result{}
	})
	f.With, f.Nodes = "handover", 3
	finish(t, f)
	for seed := uint64(1); seed <= 60; seed++ {
		if slices.Contains(plan.DrawCluster(seed).Shape(), "handover") {
			want = append(want, seed)
		}
	}
	if !slices.Equal(ran, want) || len(want)%60 == 0 {
		t.Fatalf("it ran %v, and not %v", ran, want)
	}
}
