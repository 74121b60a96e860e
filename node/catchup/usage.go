package catchup

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
)

// Usage follows what a store has in flight and which files it has open. So the
// node can abandon the store at any moment, as the end of a process does.
type Usage struct {
	inFlight int
	handles  []disk.Handle // in order
}

// Submitted counts requests of the store.
func (u *Usage) Submitted(n int) { u.inFlight += n }

// Completed takes the completion of one of them.
func (u *Usage) Completed(c *disk.Completion) {
	u.inFlight--
	if c.Kind != disk.KindOpen && c.Kind != disk.KindClose {
		return
	}
	switch i, open := slices.BinarySearch(u.handles, c.Handle); {
	case c.Kind == disk.KindOpen && c.Err == disk.OK && !open:
		u.handles = slices.Insert(u.handles, i, c.Handle)
	case c.Kind == disk.KindClose && open:
		u.handles = slices.Delete(u.handles, i, i+1)
	}
}

// Close appends requests that close the files of an abandoned store, once it
// has nothing in flight. It reports whether nothing is left of the store.
func (u *Usage) Close(out []disk.Request) (_ []disk.Request, closed bool) {
	if u.inFlight == 0 {
		for _, h := range u.handles {
			out = append(out, disk.Request{Kind: disk.KindClose, Lane: disk.LaneBackground, Handle: h})
		}
		u.inFlight = len(u.handles)
	}
	return out, u.inFlight == 0
}
