package legacy

// A schedule says when the saved calls of branches return. Slow code can defeat
// each of them, so the offers of a held job take turns.
type schedule int

const (
	inOrder  schedule = iota // each as soon as the one before it has returned
	withGaps                 // also as far apart as they have ended
	// The others keep no order, and a run that diverges begins a search.
	withDurations // each after as long as its function took
	atOnce
)

func (s schedule) keepsOrder() bool { return s < withDurations }

// offersTried is how many offers a test or a check tries.
const offersTried = 3

// scheduleOf comes back to each schedule, since patience grows meanwhile.
func scheduleOf(holds uint32) schedule {
	turns := [...]schedule{inOrder, withGaps, withDurations, atOnce}
	return turns[int(holds)%len(turns)]
}
