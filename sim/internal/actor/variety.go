package actor

// This file has what clients do with the knobs variety and swarm. Without
// them it draws no further random number.

import (
	"slices"

	"github.com/mortarmq/mortarmq/sim/prng"
)

// sharedNames serve as keys, ids, and names of jobs, steps and signals alike.
// One is the prefix of another, and two differ only in case.
var sharedNames = [...]string{"a", "b", "ab", "A"}

func drawName(r *prng.Rand) []byte { return []byte(sharedNames[r.Weighted(4, 3, 1, 1)]) }

func oneOf[T any](r *prng.Rand, values ...T) T { return values[r.Intn(len(values))] }

// leavesOut draws whether a client leaves out an optional field.
func (w *Actors) leavesOut(r *prng.Rand) bool { return w.knobs.variety && r.Bool(250) }

// vary returns an optional name or id as it is, or none, or a shared one.
func (w *Actors) vary(r *prng.Rand, name []byte) []byte {
	switch {
	case name == nil || w.leavesOut(r):
		return nil
	case w.knobs.variety && r.Bool(350):
		return drawName(r)
	}
	return name
}

// choose draws one of some actions by their weights. With the knob swarm, the
// whole run leaves out some actions of each choice, and prefers others.
func (w *Actors) choose(r *prng.Rand, choice string, weights ...int) int {
	swarm, own := prng.New(w.knobs.swarm).Fork(choice), slices.Clone(weights)
	for i := range own {
		own[i] *= oneOf(swarm, 0, 1, 1, 4)
	}
	if w.knobs.swarm == 0 || slices.Max(own) == 0 {
		own = weights
	}
	return r.Weighted(own...)
}
