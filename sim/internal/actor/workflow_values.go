package actor

// This file has the values of the knobs large_values and child_results.

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

var (
	// largeSizes are around the old limit, the change of unit in a step's row,
	// and the new limit.
	largeSizes = []int{wire.MaxLargeValue + 1, 1<<20 - 16, 1<<20 - 15, 1 << 20, wire.MaxWorkflowValue}
	// Signals and chunks are sent repeatedly, and must stay below their totals.
	mediumSizes = []int{wire.MaxStepValue + 1, 200 << 10}
)

// enlarge now and then pads a string or a number to one of some sizes. A run
// has only a few such values, because they are slow to simulate.
func (m *workflowWatch) enlarge(r *prng.Rand, value []byte, sizes []int) []byte {
	if len(value) == 0 || !m.hasLargerValues || m.w.Quiesced || m.largeValues >= m.w.Plan.Knob("large_values") || !r.Bool(100) {
		return value
	}
	m.largeValues++
	m.w.Coverage.Reach("sim.large_value")
	return padded(value, oneOf(r, sizes...))
}

// inlineResultMax bounds the result of a child in the response to a wait.
const inlineResultMax = 16 << 10

// enlargeResult pads the results of some children to about that size.
func (m *workflowWatch) enlargeResult(r *prng.Rand, x wire.Receipt, value []byte) []byte {
	if j := m.jobOf(x); j == nil || j.parent == nil {
		return value
	}
	m.w.Coverage.Reach("sim.child_returns")
	if m.w.Plan.Knob("child_results") == 0 || len(value) >= inlineResultMax || !r.Bool(200) {
		return value
	}
	return padded(value, inlineResultMax+r.Intn(2))
}

func padded(value []byte, size int) []byte {
	unique := bytes.TrimPrefix(value, []byte(`"`))
	return slices.Concat(value[:1], bytes.Repeat([]byte("0"), size-len(unique)-1), unique)
}
