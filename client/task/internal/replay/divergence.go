package replay

import (
	"fmt"
	"strings"
)

// Divergence says that a run cannot come back to its place.
type Divergence struct {
	Wanted Call
	Place  []Call
	// Lacking has the saved calls that a complete replay needs before Wanted.
	// If that is saved too, Remaining has all that have not returned.
	Lacking, Remaining []Call
	// Missing is a saved call that Wanted may replace, in a run that has come
	// to its place in another branch.
	Missing *Call
	// Overlapped ran at the same time as Missing, which may therefore have been
	// in a race.
	Overlapped *Call
	// Patch has a saved true answer that the run has not asked for.
	Patch string
	// RetiredEarly is a retired patch that has a saved false answer.
	RetiredEarly string
	// Problem takes the place of Wanted, for a run that rejects its job or
	// cannot read what is saved.
	Problem string
	// IsOfType says that the Problem is a saved value or an argument that does
	// not fit its type.
	IsOfType bool
	// Mismatch says how a call differs from the saved one of its name.
	Mismatch string
	// Cure replaces the usual advice. With OmitsProceed, it is not followed by
	// the advice to let the job proceed.
	Cure         string
	OmitsProceed bool

	// MayBeBlocked says that a branch was waiting with a new call, and may have
	// kept the others from a semaphore. A Probe can tell.
	MayBeBlocked bool
	// MayBeRace says that another timing may have the right winners.
	MayBeRace bool
}

// Error says what the run wanted, and where its place is.
func (d *Divergence) Error() string {
	var places []string
	for _, c := range d.Place {
		places = append(places, c.String())
	}
	place := "its last run stopped at " + strings.Join(places, " and ")
	switch {
	case d.Mismatch != "":
		return d.Mismatch
	case d.RetiredEarly != "":
		return fmt.Sprintf("it needs the old path of the patch %q, which was retired too early", d.RetiredEarly)
	case d.Problem != "" && d.Lacking != nil && !d.IsOfType:
		return fmt.Sprintf("it failed in its replay with %.500q, but has not made the saved calls %s; %s", d.Problem, List(d.Lacking), place)
	case d.Problem != "":
		return fmt.Sprintf("it failed in its replay with %.500q, but %s", d.Problem, place)
	case d.Patch != "":
		return fmt.Sprintf("it wanted %v, but has not asked for the patch %q, whose new path an earlier run has taken", d.Wanted, d.Patch)
	case d.Remaining != nil:
		return fmt.Sprintf("it wanted %v, but has not made the saved calls %s; the saved order from there is %s", d.Wanted, List(d.Lacking), List(d.Remaining))
	case d.Lacking != nil:
		return fmt.Sprintf("it wanted %v, but has not made the saved calls %s; %s", d.Wanted, List(d.Lacking), place)
	case d.Overlapped != nil:
		return fmt.Sprintf("it wanted %v, but has not asked for the saved %s, which overlapped %v, so removing it needs task.Patched; %s",
			d.Wanted, strings.TrimPrefix(d.Missing.String(), "the "), *d.Overlapped, place)
	case d.Missing != nil:
		return fmt.Sprintf("it wanted %v, but has not asked for the saved %s, and %s", d.Wanted, strings.TrimPrefix(d.Missing.String(), "the "), place)
	}
	return fmt.Sprintf("it wanted %v, but %s", d.Wanted, place)
}
