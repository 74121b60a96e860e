package checker

import "github.com/anishathalye/porcupine"

// operation is a pointer to an operation of a model. span returns its interval.
type operation[O any] interface {
	*O
	span() (call, ret int64)
}

// findOrder lets porcupine search for an order of ops that step allows,
// beginning with the state initial. The result is not conclusive if the search
// took more than the given number of steps.
func findOrder[O, S any, P operation[O]](ops []O, initial S, steps int, step func(S, P) (bool, S)) (ok, conclusive bool) {
	ok = porcupine.CheckOperations(searchOf(ops, initial, &steps, step))
	return ok, ok || steps >= 0
}

// searchOf returns what porcupine needs for a search. Each step of the model
// lowers left, and fails when that is below 0.
func searchOf[O, S any, P operation[O]](ops []O, initial S, left *int, step func(S, P) (bool, S)) (porcupine.Model, []porcupine.Operation) {
	history := make([]porcupine.Operation, len(ops))
	for i := range ops {
		o := P(&ops[i])
		call, ret := o.span()
		history[i] = porcupine.Operation{Input: o, Call: call, Return: ret}
	}
	model := porcupine.Model{
		Init: func() any { return initial },
		Step: func(state, input, _ any) (bool, any) {
			if *left--; *left < 0 {
				return false, state
			}
			return step(state.(S), input.(P))
		},
	}
	return model, history
}

// searchInterval returns the interval of an operation for the search. It scales
// times so that there is room between two instants. The interval begins at
// from, or, with a rank above 0, just after from, in the order of ranks.
// Porcupine tries operations in the order in which they begin, so a good rank
// leads it straight to an order.
func searchInterval(from, to Time, rank int) (call, ret int64) {
	const scale = 2 * linearOperationsMax
	call, ret = int64(from)*scale+int64(min(rank, scale-2)), int64(Forever)
	if to < Forever/scale-1 {
		ret = int64(to)*scale + scale - 1
	}
	return call, ret
}
