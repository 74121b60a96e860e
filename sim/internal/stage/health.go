package stage

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/simnet"
)

// Trouble is a set of things that may make a machine late.
type Trouble uint16

// The troubles, in the order of their table.
const (
	Down     Trouble = 1 << iota // a node is down, a learner or hit by a fault; a client stalls; no leader serves
	Cut                          // packets to or from it are stopped
	Silenced                     // its open connections carry nothing, and new ones work
	SlowLink
	SlowCommit
	SlowRead
	SlowRound
	Refusing
	DiskError
	Damaged
	LowSpace
	NoRoom
	LowMemory
	LowOutput
	LowDueTimes

	Scarce     = DiskError | LowSpace // writes may wait
	Unreadable = DiskError | Damaged  // reads may fail
	AnyTrouble = ^Trouble(0)
)

// Resume is how long deliveries may take to go on after they had to stop.
const Resume = 200 * clock.Millisecond

// troubles says how each trouble is reported, and how long a node may take to
// get over it.
var troubles = [...]struct {
	reason   waiver.Reason
	recovery clock.Duration
}{
	{"the process was down", 0},
	{"a link was cut", 0},
	{"connections were silent", 0},
	{"a link was slow", 0},
	{"commits were slow", 4 * clock.Second},
	{"reads were slow", clock.Second},
	{"a round was slow", clock.Second},
	{"the node refused changes", Resume},
	{"a request to the disk has failed", 5 * clock.Second},
	{"a partition was damaged", 5 * clock.Second},
	{"the disk was nearly full", 5 * clock.Second},
	{"an op found no room", 2 * clock.Second},
	{"groups had used up their memory", clock.Second + Resume},
	{"output had used up its memory", Resume},
	{"max_delayed was used up", clock.Second + Resume},
}

// Health is the clock of healthy time of one machine. It records when the
// machine was seen in trouble. A check of timing names the troubles that
// concern it, and needs to know no fault. The zero value has always been
// healthy.
type Health struct {
	// Served is how long a node has served clients, by its own clock. It stands
	// still while the node is paused, stops, or refuses changes.
	Served clock.Instant
	// Strict is set while the world gives a node no cause for trouble. Any that
	// it has is then its own fault, and waives nothing.
	Strict bool

	spells    [len(troubles)][]spell
	recovered [len(troubles)]clock.Instant // by Served
}

// spell is a span of the world's time. Those of one trouble are in order.
type spell struct{ from, to clock.Instant }

// LongAgo is before every instant that matters.
const LongAgo = -clock.Instant(clock.Hour)

// HealthOf returns the health of a node or a client.
func (s *Stage) HealthOf(host *simnet.Host) *Health {
	if s.health[host] == nil {
		s.health[host] = new(Health)
	}
	return s.health[host]
}

// each yields the place of each trouble in the table.
func (t Trouble) each(yield func(int) bool) {
	for t &= 1<<len(troubles) - 1; t != 0 && yield(bits.TrailingZeros16(uint16(t))); {
		t &= t - 1
	}
}

// Note records trouble that has begun. It may end in the future.
func (h *Health) Note(t Trouble, from, to clock.Instant) {
	for i := range t.each {
		h.recovered[i] = h.Served.Add(troubles[i].recovery) + 1
		if n := len(h.spells[i]); n > 0 && from <= h.spells[i][n-1].to {
			h.spells[i][n-1].to = max(h.spells[i][n-1].to, to)
		} else {
			h.spells[i] = append(h.spells[i], spell{from, to})
		}
	}
}

// Restart begins a new process, which has no trouble to get over.
func (h *Health) Restart() { clear(h.recovered[:]) }

// Last returns when the last of some troubles ends, or LongAgo.
func (h *Health) Last(t Trouble) clock.Instant {
	last := LongAgo
	for i := range t.each {
		if n := len(h.spells[i]); n > 0 {
			last = max(last, h.spells[i][n-1].to)
		}
	}
	return last
}

// Healthy returns how much time between two instants was free of some troubles.
func (h *Health) Healthy(t Trouble, from, to clock.Instant) (sum clock.Duration) {
	var met []spell
	for i := range t.each {
		for _, s := range h.spells[i] {
			if s.to > from && s.from < to {
				met = append(met, s)
			}
		}
	}
	slices.SortFunc(met, func(a, b spell) int { return cmp.Compare(a.from, b.from) })
	for _, s := range met {
		sum += max(0, s.from.Sub(from))
		from = max(from, s.to)
	}
	return sum + max(0, to.Sub(from))
}

// If waives a check until a node has served long enough to get over some
// troubles. It names the first one.
func (h *Health) If(t Trouble) waiver.Reason {
	for i := range t.each {
		if h.Served < h.recovered[i] && !h.Strict {
			return troubles[i].reason
		}
	}
	return ""
}
