package checker

// Book is an earlier name.
//
// Deprecated: Use [Counters].
type Book = Counters

// Earlier names of two properties.
const (
	// Deprecated: Use [PropertyCounters].
	PropertyBooks = PropertyCounters
	// Deprecated: Use [PropertyCountersFall].
	PropertyBooksFall = PropertyCountersFall
)

// withCounters returns h, or a copy whose Counters are its Books.
func (h *History) withCounters() *History {
	if len(h.Counters) > 0 || len(h.Books) == 0 {
		return h
	}
	c := *h
	c.Counters = h.Books
	return &c
}
