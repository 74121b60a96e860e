package report

import (
	"cmp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
)

// Kind is a kind of event. The page shows its name.
type Kind string

// The kinds of event.
const (
	Fault     Kind = "fault"
	Load      Kind = "load"   // an event of the plan that is no fault
	Role      Kind = "role"   // "epoch N" in its text gives it a colour
	Log       Kind = "log"    // a line of a log
	Operation Kind = "client" // from the history

	peer       Kind = "peer"  // a message between nodes
	frame      Kind = "frame" // a message from or to a client
	idle       Kind = "idle"  // pings, and heartbeats that say nothing new
	connection Kind = "connection"
	entry      Kind = "entry" // is written, durable or applied
	diskEffect Kind = "disk"

	// These are states, which the page shows for the cursor's time.
	journalState Kind = "journal"
	filesState   Kind = "files"
)

// The limits of events, in bytes of the file.
const (
	kindBytesMax  = 768 << 10
	eventBytesMin = 96 // all but its text
	textBytesMax  = 400
)

// Event is something that happens in a lane.
type Event struct {
	Kind Kind         `json:"-"`
	At   checker.Time `json:"at"`
	// End is when it ends or arrives: 0 if it takes no time, and Forever if it
	// never does.
	End   checker.Time `json:"end,omitempty"`
	Lane  int          `json:"lane"`
	To    int          `json:"to,omitempty"` // the lane that a message goes to
	Text  string       `json:"text"`
	Index int          `json:"i"` // orders the events of one instant

	pinned bool // it is dropped last
}

// last returns the last instant at which the event matters.
func (e *Event) last() checker.Time {
	if e.To != 0 || e.Kind == Operation && e.End == checker.Forever {
		return e.At
	}
	return max(e.At, e.End)
}

// distance says how far the event is from the focus. Causes come before it, so
// later time counts more.
func (e *Event) distance(focus checker.Time) checker.Time {
	if e.pinned {
		return 0
	}
	return max(0, focus-e.last(), 8*(e.At-focus))
}

// bytes returns how much of the file the event takes at most.
func (e *Event) bytes() int {
	n := eventBytesMin + len(e.Text)
	for _, c := range e.Text {
		if c < ' ' || c > '~' || strings.ContainsRune(`"\<>&`, c) {
			n += 5 // it may become \u0000
		}
	}
	return n
}

// excerpt has the events of one kind that are nearest to the focus. None is
// missing between From and To.
type excerpt struct {
	Events   []*Event
	Dropped  int
	From, To checker.Time
	bytes    int
}

func (x *excerpt) add(e *Event, focus checker.Time) {
	x.Events = append(x.Events, e)
	if x.bytes += e.bytes(); x.bytes > 2*kindBytesMax {
		x.trim(focus)
	}
}

// trim drops the farthest events until the others fit.
func (x *excerpt) trim(focus checker.Time) {
	slices.SortFunc(x.Events, func(a, b *Event) int {
		return cmp.Or(cmp.Compare(a.distance(focus), b.distance(focus)), b.Index-a.Index)
	})
	for x.bytes > kindBytesMax {
		e := x.Events[len(x.Events)-1]
		x.Events, x.bytes, x.Dropped = x.Events[:len(x.Events)-1], x.bytes-e.bytes(), x.Dropped+1
		if e.At > focus {
			x.To = min(x.To, e.At)
		} else {
			x.From = max(x.From, min(e.last(), focus))
		}
	}
}

// clip truncates a text to the given number of bytes.
func clip(text string, bytes int) string {
	if len(text) > bytes {
		return text[:bytes] + " [cut]"
	}
	return text
}
