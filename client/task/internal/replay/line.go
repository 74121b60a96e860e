package replay

import (
	"slices"
	"sync"
)

// Line hands the answers of concurrent saves to their goroutines in the order
// that the broker gave them, as a replay will. The zero value works.
type Line struct {
	mu      sync.Mutex
	moved   sync.Cond
	tickets []*Ticket // by the time of their requests
	last    uint32    // the order that left last
}

// Ticket is the place of one request in a Line.
type Ticket struct {
	line       *Line
	isAnswered bool
	order      uint32
}

// Enter is called before a request is sent.
func (l *Line) Enter() *Ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.moved.L = &l.mu
	t := &Ticket{line: l}
	l.tickets = append(l.tickets, t)
	return t
}

// Await waits until no request with a lower order is left. order is that of the
// answer, or 0 after a failure.
func (t *Ticket) Await(order uint32) {
	l := t.line
	l.mu.Lock()
	defer l.mu.Unlock()
	t.isAnswered, t.order = true, order
	if order == 0 || len(l.tickets) == 1 {
		l.moved.Broadcast()
		return
	}
	rivals := slices.Clone(l.tickets) // a later request gets a higher order
	l.moved.Broadcast()
	for order != l.last+1 && slices.ContainsFunc(rivals, t.follows) {
		l.moved.Wait()
	}
}

// follows reports whether other may have to leave first.
func (t *Ticket) follows(other *Ticket) bool {
	return other.line != nil && (!other.isAnswered || other.order != 0 && other.order < t.order)
}

// Leave is called just before the answer returns to the workflow. t may be nil.
func (t *Ticket) Leave() {
	if t == nil {
		return
	}
	l := t.line
	l.mu.Lock()
	defer l.mu.Unlock()
	t.line, l.last = nil, max(l.last, t.order)
	l.tickets = slices.DeleteFunc(l.tickets, func(other *Ticket) bool { return other == t })
	l.moved.Broadcast()
}
