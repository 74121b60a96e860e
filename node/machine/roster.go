package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	maxMembers = wire.MaxGroupMembers
	// olderMaxMembers is the limit in a log below version 4.
	olderMaxMembers = 10
)

// roster holds the members of a group.
//
// Invariant: ids rise, and resumable has a place for each.
type roster struct {
	ids       []op.MemberID
	resumable []bool
}

func (r *roster) has(id op.MemberID) bool {
	_, ok := slices.BinarySearch(r.ids, id)
	return ok
}

func (r *roster) isResumable(id op.MemberID) bool {
	at, ok := slices.BinarySearch(r.ids, id)
	return ok && r.resumable[at]
}

// add adds an id that the roster does not have.
func (r *roster) add(id op.MemberID, resumable bool) {
	at, _ := slices.BinarySearch(r.ids, id)
	r.ids = slices.Insert(r.ids, at, id)
	r.resumable = slices.Insert(r.resumable, at, resumable)
}

// remove removes an id that the roster has.
func (r *roster) remove(id op.MemberID) {
	at, _ := slices.BinarySearch(r.ids, id)
	r.ids = slices.Delete(r.ids, at, at+1)
	r.resumable = slices.Delete(r.resumable, at, at+1)

	// No quota counts the room of members that have left.
	if cap(r.ids) > max(olderMaxMembers, 4*len(r.ids)) {
		r.ids = append([]op.MemberID(nil), r.ids...)
		r.resumable = append([]bool(nil), r.resumable...)
	}
}
