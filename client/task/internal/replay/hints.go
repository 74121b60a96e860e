package replay

import (
	"maps"
	"time"
)

// hints is what a run passes on to the next run of its delivery. Each repeated
// run adds a flag, drops a rival or raises a bounded count, so the runs end.
type hints struct {
	flags  map[Call]hint
	rivals map[Call][]Call // see narrowRivals
	stalls int             // waits in vain
	lost   time.Duration   // see lostMax

	probes   []map[Call]bool // the calls that each run of a probe has requested
	isProbed bool            // a further run of the probe would show nothing new

	redraws   int // see mayRedraw
	redrawEnd time.Time
}

type hint uint8

const (
	skipped    hint = 1 << iota // nothing waits for the call
	relaxed                     // it waits only for its rivals
	amidTimers                  // its relaxed group has timers or other slow code
	overtaken                   // it does not wait for the calls that ended before it
)

func (h *hints) has(c Call, flag hint) bool { return h.flags[c]&flag != 0 }

func (h *hints) clone() hints {
	twin := *h
	twin.flags, twin.rivals = maps.Clone(h.flags), maps.Clone(h.rivals)
	return twin
}
