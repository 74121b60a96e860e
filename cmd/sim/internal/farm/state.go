package farm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/sim"
	"github.com/mortarmq/mortarmq/sim/plan"
)

// State is all that a campaign knows.
type State struct {
	// What the campaign is about. It cannot be resumed with other values.
	First   uint64
	Nodes   int
	Planted string

	Next uint64   // the next seed
	Open []uint64 // seeds that were started and are not counted

	Seeds, Mutants Counts
	Builds         map[string]uint64 // seeds by the version that ran them
	Seconds        float64           // of real time
	Failures       []*Failure
	Until          map[string]Until  // by state
	Corpus         map[string]string // for each state a plan that reached it
}

// Clean returns Held if all seeds up to last have run and no run has ever
// failed. A failure counts even if it is mended, or its run was inconclusive.
func (s *State) Clean(last uint64) (_ sim.Status, why string) {
	if failed := s.Seeds.Failed + s.Mutants.Failed; failed > 0 {
		return sim.Broke, fmt.Sprintf("not clean: %d failed; mend the cause, and begin again with fresh seeds", failed)
	}
	if s.Next <= last || len(s.Open) > 0 {
		return sim.Inconclusive, fmt.Sprintf("not finished: %d of %d seeds have held; the same command goes on", s.Seeds.Runs, last-s.First+1)
	}
	return sim.Held, fmt.Sprintf("clean: the %d seeds from %d on have held", s.Seeds.Runs, s.First)
}

// Until says how many runs, seeds and mutants together, it took until one of
// them had reached a state, and until ten had. 0: that is still to come.
type Until struct{ First, Tenth uint64 }

// noteReached notes the states of the run that was counted last.
func (s *State) noteReached(r *sim.Result) {
	for state := range r.Reached {
		u, runs := s.Until[state], s.Seeds.Runs+s.Mutants.Runs
		switch s.Seeds.Reached[state] + s.Mutants.Reached[state] {
		case 1:
			u.First = runs
		case 10:
			u.Tenth = runs
		}
		s.Until[state] = u
	}
}

// Counts sums up runs.
type Counts struct {
	Runs             uint64
	Failed           uint64
	Refused          uint64 // as required, after a fault beyond the model
	Events           uint64
	SimulatedSeconds float64
	Kinds            map[string]uint64 // plans that have such an event
	Reached          map[string]uint64 // runs that reached the state
}

func newCounts() Counts { return Counts{Kinds: map[string]uint64{}, Reached: map[string]uint64{}} }

func (c *Counts) add(p *plan.Plan, r *sim.Result) {
	c.Runs++
	if sim.Failed(p, r) {
		c.Failed++
	} else if r.Refused != "" {
		c.Refused++
	}
	c.Events += r.Events
	c.SimulatedSeconds += float64(r.Virtual) / 1e9
	for _, kind := range p.Shape() {
		c.Kinds[kind]++
	}
	for state := range r.Reached {
		c.Reached[state]++
	}
}

// load reads the state in the directory, or returns that of a new campaign.
func load(o *Options) (*State, error) {
	s := &State{First: o.First, Nodes: o.Nodes, Planted: o.Planted, Next: o.First,
		Seeds: newCounts(), Mutants: newCounts(), Builds: map[string]uint64{}, Until: map[string]Until{}, Corpus: map[string]string{}}
	path := filepath.Join(o.Dir, "state.json")
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(data, s)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	if s.First != o.First || s.Nodes != o.Nodes || s.Planted != o.Planted {
		return nil, fmt.Errorf("%s has a campaign with first seed %d, nodes %d and planted bug %q: give the same, or another directory",
			o.Dir, s.First, s.Nodes, s.Planted)
	}
	for build := range s.Builds {
		if o.OneBuild && build != o.Build {
			return nil, fmt.Errorf("%s has seeds of the build %s, and this is %s: begin again with fresh seeds, in another directory", o.Dir, build, o.Build)
		}
	}
	return s, nil
}

// save writes the state and its page.
func (s *State) save(dir string) error {
	data, err := json.MarshalIndent(s, "", " ")
	if err != nil {
		return err
	}
	page, err := s.page()
	if err != nil {
		return err
	}
	return errors.Join(replace(filepath.Join(dir, "state.json"), data), replace(filepath.Join(dir, "index.html"), page))
}

// replace writes a file so that a crash leaves the old content or the new one.
func replace(path string, data []byte) error {
	f, err := os.Create(path + ".tmp")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}
