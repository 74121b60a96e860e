package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/wire/api"
)

// page returns what the job has saved so far.
func (j *testJob) page() *api.Steps {
	j.mu.Lock()
	defer j.mu.Unlock()
	page := j.saved
	page.Items = slices.Clone(page.Items)
	return &page
}

// replayOnceMore finds code that takes another path in each run, even if the
// workflow has no wait after it.
func (j *testJob) replayOnceMore(ctx context.Context) error {
	page := j.page()
	if len(page.Items) == 0 {
		return nil
	}
	dry, err := j.run.dryCopy(page).rehearse(ctx)
	// A branch that the first run has cancelled may come further now.
	if further, ok := errors.AsType[notRunError](err); ok && !dry.replay.HasBranches() {
		dry = j.run.dryCopy(page)
		dry.beginReplay(nil)
		err = dry.diverge(dry.replay.Divergence(further.Call))
	}
	if divergenceIn(err) == nil {
		return nil
	}
	return fmt.Errorf("a replay of the finished workflow: %w", err)
}

// moveTo makes a call the job's place, and returns the order that it gets if it
// has ended.
func (j *testJob) moveTo(name, call string) uint32 {
	j.setPlace(name, call)
	j.order++
	return j.order
}

func (j *testJob) setPlace(name, call string) {
	j.saved.Place, j.saved.Holds = &api.ReplayPlace{Calls: []api.ReplayCall{{Name: name, Call: call}}}, 0
}

// callOf returns the call that ends with the step.
func callOf(step *api.Step) string {
	return cmp.Or(map[string]string{api.StepValue: api.CallStep, api.StepSet: api.CallResult}[step.Kind], api.CallWait)
}
