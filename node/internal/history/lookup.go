package history

import (
	"bytes"
	"cmp"

	"github.com/mortarmq/mortarmq/node/op"
)

// LateRuns is how many of a job's last runs a Lookup returns.
const LateRuns = 45

// Span is what a queue's history has at present.
type Span struct {
	IsOn        bool
	LacksRoom   bool        // it would be on, but the disk is short
	First, Last op.Sequence // of its records; First is above Last if there are none
	// Since is the time from which on it has every event, in Unix ms. If it is
	// 0, that is the timestamp of the record First.
	Since uint64
}

// Found is an event that owns its bytes, with the sequence of its record.
type Found struct {
	Event
	At op.Sequence
}

// Entry is where the search for a job's events begins.
type Entry struct {
	Sequence op.Sequence // of the job
	Chain    op.Sequence // the newest event of its block
	Ranges   op.Sequence // the newest End of its partition that spans blocks
	HasEnded bool
	Trail           // unless it has ended
	Running  *Event // its present run, with Outcome Running, or nil
	LateRuns int    // replaces the constant, unless it is 0
}

// Lookup collects the events of one job. It reads nothing itself, so it can
// wait for the disk at any point: the caller gives Take each record that Next
// names. One that is damaged ends the lookup with what it has.
type Lookup struct {
	Entry
	Job, End *Found // nil if there is none
	// Found has the first and the last runs, the newest first. Runs counts
	// all of them.
	Found []Found

	link *op.Sequence // the one that Next has followed
}

// Lookup begins one.
func (e Entry) Lookup() *Lookup { return &Lookup{Entry: e} }

// Next returns the record that the lookup needs, or 0 if it is complete. first
// is Span.First.
func (l *Lookup) Next(first op.Sequence) op.Sequence {
	lacksEnd := l.HasEnded && l.End == nil
	switch {
	case l.Job == nil && l.Repeat >= first:
		l.link = &l.Repeat
	case l.Job == nil && l.Chain >= first: // an End comes before its Job
		l.link = &l.Chain
	case lacksEnd && l.Ranges >= first:
		l.link = &l.Ranges
	case l.LastRun >= first:
		l.link = &l.LastRun
	default:
		return 0
	}
	return *l.link
}

// Take reads the value of the record that Next has named. It reports false if
// that is no event.
func (l *Lookup) Take(value []byte) bool {
	var e Event
	at := *l.link
	if !e.Decode(value) || max(e.Previous, e.Run.Previous) >= at {
		return false
	}
	if l.link == &l.LastRun {
		l.takeRun(own(value, at))
		return true
	}

	*l.link = e.Previous
	endsJob := e.Parts&HasEnd != 0 && e.Sequence <= l.Sequence && l.Sequence <= e.End.Last
	switch {
	case e.Parts&HasJob != 0 && e.Sequence == l.Sequence:
		l.Job = own(value, at)
	case endsJob && l.HasEnded && l.Runs == 0:
		// A job ends twice after a reset, or if it is cancelled when dead.
		// The last end counts, but may lack the runs.
		if l.End == nil {
			l.End = own(value, at)
		}
		l.Trail = e.End.Trail
	case l.link == &l.Ranges && e.End.Last < l.Sequence: // earlier ranges are lower still
		l.Ranges = 0
	}
	return true
}

func (l *Lookup) takeRun(f *Found) {
	newer := l.Running
	if n := len(l.Found); n > 0 {
		newer = &l.Found[n-1].Event
	}
	if newer == nil || newer.Run.Number != f.Run.Number {
		l.Found = append(l.Found, *f)
	}
	l.LastRun = f.Run.Previous
	if len(l.Found) >= cmp.Or(l.LateRuns, LateRuns) {
		l.LastRun = min(l.LastRun, l.EarlyRun)
	}
}

func own(value []byte, at op.Sequence) *Found {
	f := &Found{At: at}
	f.Decode(bytes.Clone(value))
	return f
}
