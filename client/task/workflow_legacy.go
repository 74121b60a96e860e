package task

import (
	"fmt"

	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/client/task/internal/replay/legacy"
	"github.com/mortarmq/mortarmq/wire/api"
)

// newLegacyEngine returns the engine of a run whose calls have no stamps. No
// other file knows package legacy.
func newLegacyEngine(page *api.Steps, opt replay.Options) replay.Engine { return legacy.New(page, opt) }

// offers is how often a test or a check tries a replay that diverges. Only the
// legacy engine has another schedule for each offer.
func (r *run) offers() uint32 {
	if engine, isLegacy := r.replay.(*legacy.Replay); isLegacy {
		return engine.Offers()
	}
	return 1
}

// hasMissedPlace reports whether a run without the check has made a new call
// before its place.
func (r *run) hasMissedPlace() bool {
	engine, isLegacy := r.replay.(*legacy.Replay)
	return isLegacy && engine.HasMissed()
}

// warnOfUnchecked tells a task of a run that the check would have held.
func (r *run) warnOfUnchecked() {
	engine, isLegacy := r.replay.(*legacy.Replay)
	if !isLegacy || r.isChecked || r.page.Place == nil || r.page.Proceed {
		return
	}
	d := engine.Unchecked()
	if d == nil {
		return
	}

	// The failure of a plain step is not saved, so unchanged code repeats it
	// before its place.
	r.mu.Lock()
	isRepeatedFailure := r.unguarded[d.Wanted.Name]
	r.mu.Unlock()
	if !isRepeatedFailure {
		r.warn("a new call, "+d.Wanted.String(), fmt.Errorf("a run has left the path of its earlier runs, and goes on: %w. "+
			"To hold such a run, use %s", d, checkCure))
	}
}
