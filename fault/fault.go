// Package fault switches planted bugs on, and counts the states that a run
// reaches.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A planted bug is a deliberate mistake that the simulator must catch. The
// source has none. Their edits are in sim/planted, and are applied when a
// program is built for such a test. One build has all of them, so each edit
// asks On(name) whether its bug is switched on. Under the build tag "faults" On
// asks failpoint. No other build links that library, which would open a control
// port if an environment variable told it to.
//
// Coverage counts how often a run reached each named state ("sometimes" marks
// in simulation.md). Counting is cheap enough to stay in production code, but
// only the simulator installs a Coverage.
//
// Invariants:
//
//  1. While no bug is switched on, a build with the edits behaves like one
//     without them.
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
