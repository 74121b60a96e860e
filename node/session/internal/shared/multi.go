package shared

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/multireceive"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Entry is what a receive on several queues asks of one of them.
type Entry struct {
	Group op.GroupID
	Request
}

// multi is a receive on several queues (queues.md, "Several queues"). It has an
// ordinary receive in each group, its entries, and decides which of them may
// take jobs:
//
//  1. Each group searches for a repeat. Its entry is then parked.
//  2. The entries have their turns, one after the other. An entry begins to
//     wait with its turn, and passes the turn on where a receive without WAIT
//     would end empty.
//  3. After the last turn all entries wait.
//
// The first entry that is assigned a job claims the receive.
//
// Invariants:
//
//  1. No entry waits before all have been searched.
//  2. The entries after the one that has the turn are parked.
//  3. While an entry has the claim, all others are parked or have ended.
type multi struct {
	id      op.ReceiveID // by which its client knows it
	entries []*receive   // in the order of their turns
	strict  bool

	unsearched int
	turn       int // the rank of the entry that has it, or len(entries)
	yielded    int // the entries up to this rank do not yield again in this round of turns
	claimant   *receive
}

// entriesPerLook is how many entries change their state in the time of a look.
const entriesPerLook = 4

// AcceptMulti lists a receive on several queues for the next dispatch of each.
// The groups must differ.
func (rr *Receiver) AcceptMulti(id op.ReceiveID, entries []Entry, strict bool) {
	m := &multi{id: id, strict: strict, unsearched: len(entries), entries: make([]*receive, len(entries))}
	// Where the leader does not remember the worker, the id decides who begins.
	offset := 0
	if !strict {
		offset = int(uint64(id) % uint64(len(entries)))
	}
	for i := range entries {
		r := rr.accept(entries[i].Group, &entries[i].Request)
		r.multi, r.index = m, uint8(i)
		m.entries[(i+offset)%len(entries)] = r
	}
	if !strict {
		slices.SortStableFunc(m.entries, func(a, b *receive) int { return cmp.Compare(a.worker.lastClaim, b.worker.lastClaim) })
	}
	for rank, r := range m.entries {
		r.rank = uint8(rank)
	}
	rr.groups.work.Visit(len(entries))
}

// onSearched is called when an entry has turned out to be no repeat.
func (gs *Groups) onSearched(r *receive) {
	m := r.multi
	r.isSearched = true
	r.moveTo(receiveParked)
	m.unsearched--
	if m.unsearched > 0 {
		return
	}
	// Jobs that wait in the worker keep its slots busy. So it gets none if one
	// of its queues could only use a free slot.
	if r.MaxMsgs == 0 && (r.Ahead == 0 || slices.ContainsFunc(m.entries, func(e *receive) bool { return !gs.mayWorkAhead(e) })) {
		gs.end(r, wire.CodeOK, "")
		return
	}
	gs.giveTurn(m, 0)
}

func (gs *Groups) giveTurn(m *multi, rank int) {
	m.turn = rank
	m.entries[rank].moveTo(receiveWaiting)
	gs.wake(m.entries[rank].group)
}

// outlastsTurn reports whether a receive that has got nothing goes on all the
// same: with its next entry, or by waiting.
func (r *receive) outlastsTurn() bool {
	return r.multi != nil && (int(r.rank)+1 < len(r.multi.entries) || r.Wait && !r.canceled)
}

// passTurn ends the turn of an entry that outlasts it.
func (gs *Groups) passTurn(r *receive) {
	m := r.multi
	r.group.nonBlocking.Remove(&r.inNonBlocking)
	m.turn++
	if m.turn < len(m.entries) {
		gs.giveTurn(m, m.turn)
	} else {
		m.yielded = 0
	}
}

// yields reports whether a strict order keeps an entry from the job that it is
// about to get, because an earlier queue may have one too. That queue then has
// the turn again.
//
// An entry yields once for a job. Otherwise an earlier queue that is always
// busy, and never has a job for this receive, would block it.
func (d *dispatch) yields(r *receive) bool {
	m := r.multi
	if m == nil || !m.strict || m.claimant != nil || int(r.rank) <= m.yielded {
		return false
	}
	d.countEntries(m)
	first := slices.IndexFunc(m.entries[:r.rank], func(e *receive) bool { return e.group.mayHaveNewJob() })
	if first < 0 {
		return false
	}
	m.yielded = int(r.rank)
	for _, e := range m.entries[first+1:] {
		e.moveTo(receiveParked)
	}
	d.gs.giveTurn(m, first)
	return true
}

// mayHaveNewJob reports whether the next dispatch of a group with a waiting
// receive may find a job that the last one has not.
func (g *group) mayHaveNewJob() bool { return g.sleepsIn == nil || g.sleepsIn.listed || g.awaitsRead }

// claim keeps the other entries of a receive from jobs, because r has some.
func (d *dispatch) claim(r *receive) {
	m := r.multi
	if m == nil {
		return
	}
	d.countEntries(m)
	m.claimant = r
	d.gs.claims++
	r.worker.lastClaim = d.gs.claims
	for _, e := range m.entries {
		if e != r {
			e.moveTo(receiveParked)
		}
	}
}

func (d *dispatch) countEntries(m *multi) {
	if m != nil {
		d.looks += len(m.entries) / entriesPerLook
		d.gs.work.Visit(len(m.entries) / entriesPerLook)
	}
}

// unclaim starts a receive over, because the Deal has given its claimant
// nothing. If that was a repeat, other groups may not have searched yet.
func (gs *Groups) unclaim(r *receive) {
	m := r.multi
	m.claimant, m.yielded = nil, 0
	gs.work.Visit(len(m.entries) / entriesPerLook)
	if r.isSearched {
		m.unsearched++ // onSearched counts it again
	}
	for _, e := range m.entries {
		if e != r && !e.isSearched {
			e.moveTo(receiveArrived)
			gs.wake(e.group)
		}
	}
	gs.onSearched(r)
}

// cancelMulti ends the wait of all entries. Those that have not had their turn
// still get it.
func (gs *Groups) cancelMulti(m *multi) {
	if m.entries[0].canceled {
		return
	}
	for _, e := range m.entries {
		e.canceled = true
	}
	if m.claimant == nil && m.turn == len(m.entries) {
		gs.end(m.entries[0], wire.CodeOK, "")
	}
}

// endMulti is end for an entry. It ends the whole receive, unless the jobs of
// another entry are on their way.
func (gs *Groups) endMulti(r *receive, code wire.Code, text string) {
	m := r.multi
	if m.claimant != nil && m.claimant != r {
		m.claimant.replaced = true // without r it cannot start over
		gs.forget(r)
		return
	}
	if code != wire.CodeOK {
		r.announce()
	}
	r.sendEnd(code, text)
	gs.work.Visit(len(m.entries) / receivesPerVisit)
	for _, e := range m.entries {
		if e.owner != nil {
			gs.forget(e)
		}
	}
}

// announce tells the client that the next frames of its receive are about this
// entry.
func (r *receive) announce() {
	r.isAnnounced = true
	r.owner.conn.SendEntryNotice(multireceive.Notice{ID: uint64(r.multi.id), Entry: r.index})
}
