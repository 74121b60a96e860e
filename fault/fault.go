// Package fault switches planted bugs on and counts the states that a run
// reaches.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A planted bug is a wrong variant of the broker behind On(name). In a plain
// build On is a constant false and the compiler removes the branch; no such
// binary links the failpoint library, which would open a control port for an
// environment variable. Under the build tag "faults" On asks failpoint.
//
// Coverage counts how often a run reached each named state ("sometimes" marks
// in simulation.md). Counting is cheap enough to stay in production code, but
// only the simulator installs a Coverage.
//
// Invariants:
//
//  1. A plain build behaves as if every On were false: nothing that a plain run
//     needs depends on one.
//  2. No decision depends on Coverage.
package fault

// Coverage counts the states that one run reached. It is not safe for
// concurrent use. A nil Coverage counts nothing.
type Coverage struct {
	counts map[string]uint64
}

// NewCoverage returns a Coverage with nothing counted.
func NewCoverage() *Coverage { return &Coverage{counts: map[string]uint64{}} }

// Reach counts one visit of the state called name.
func (c *Coverage) Reach(name string) {
	if c != nil {
		c.counts[name]++
	}
}

// Count returns how often the state called name was reached.
func (c *Coverage) Count(name string) uint64 {
	if c == nil {
		return 0
	}
	return c.counts[name]
}

// AddTo adds every count to total.
func (c *Coverage) AddTo(total map[string]uint64) {
	for name, n := range c.counts { // order-free: sums
		total[name] += n
	}
}
