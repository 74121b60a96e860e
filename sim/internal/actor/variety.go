package actor

// This file has what clients do with the knob variety. Without the knob it
// draws no random number.

import "github.com/mortarmq/mortarmq/sim/prng"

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
