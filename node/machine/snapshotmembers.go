package machine

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A snapshot has the members and owners of a group in one of two layouts. The
// narrow one is
//
//	members 1, then 8 each; for each partition: epoch 8, owner 1 and target 1
//	as index of the member or 255, revoking 1
//
// A group that does not fit into it, which can happen from log version 4 on,
// has
//
//	255, members 2, for each: id 8, resumable 1; runs 2, for each: end 2,
//	epoch 8, owner 8, target 8, ownerRevoking or ownerAway 1
const (
	noMember    = 0xFF // in place of an index
	wideMembers = 0xFF // in place of the narrow layout's number of members

	ownerRevoking = 1
	ownerAway     = 2
)

// appendMembers appends the group's members and owners.
func (g *group) appendMembers(b []byte) []byte {
	if len(g.members()) > olderMaxMembers || g.away > 0 || slices.Contains(g.roster.resumable, true) {
		return g.appendWide(b)
	}
	b = append(b, byte(len(g.members())))
	for _, id := range g.members() {
		b = putU64(b, uint64(id))
	}
	index := func(id op.MemberID) byte {
		if id == 0 {
			return noMember
		}
		return byte(slices.Index(g.members(), id))
	}
	for p := range op.PartitionID(g.partitions) {
		w := g.owners.at(p)
		b = append(putU64(b, uint64(w.epoch)), index(w.owner), index(w.target), w.bits())
	}
	return b
}

func (g *group) appendWide(b []byte) []byte {
	b = putU16(append(b, wideMembers), uint16(len(g.members())))
	for i, id := range g.members() {
		resumable := byte(0)
		if g.roster.resumable[i] {
			resumable = 1
		}
		b = append(putU64(b, uint64(id)), resumable)
	}
	b = putU16(b, uint16(len(g.owners)))
	for i := range g.owners {
		w := &g.owners[i]
		b = putU64(putU16(b, w.end), uint64(w.epoch))
		b = append(putU64(putU64(b, uint64(w.owner)), uint64(w.target)), w.bits())
	}
	return b
}

func (w *ownership) bits() byte {
	switch {
	case w.revoking:
		return ownerRevoking
	case w.away:
		return ownerAway
	}
	return 0
}

// loadMembers reads what appendMembers has appended.
func (g *group) loadMembers(r *reader) error {
	members, most := int(r.u8()), olderMaxMembers
	wide := members == wideMembers
	if wide {
		members, most = int(r.u16()), maxMembers
	}
	if members > most {
		return damaged("group %d", g.id)
	}
	for last := op.MemberID(0); members > 0; members-- {
		id := op.MemberID(r.u64())
		if id <= last {
			return damaged("members of group %d", g.id)
		}
		g.roster.add(id, wide && r.u8() == 1)
		last = id
	}

	var buf [wire.MaxPartitions]ownership
	list := buf[:g.partitions]
	if wide {
		readRuns(r, list)
	} else {
		g.readOwners(r, list)
	}
	if r.bad {
		return damaged("owners of group %d", g.id)
	}
	g.count(list)
	g.owners = g.owners.pack(list)
	return nil
}

// readOwners reads the owners of the narrow layout.
func (g *group) readOwners(r *reader, list []ownership) {
	member := func() op.MemberID {
		i := int(r.u8())
		if i < len(g.members()) {
			return g.members()[i]
		}
		r.bad = r.bad || i != noMember
		return 0
	}
	for p := range list {
		list[p] = ownership{epoch: op.OwnershipEpoch(r.u64()), owner: member(), target: member(), revoking: r.u8() == ownerRevoking}
	}
}

// readRuns reads the owners of the wide layout.
func readRuns(r *reader, list []ownership) {
	p := 0
	for range r.u16() {
		end := int(r.u16())
		w := ownership{epoch: op.OwnershipEpoch(r.u64()), owner: op.MemberID(r.u64()), target: op.MemberID(r.u64())}
		bits := r.u8()
		if end <= p || end > len(list) || bits > ownerAway {
			r.bad = true
			return
		}
		w.revoking = bits == ownerRevoking
		w.away = bits == ownerAway
		for ; p < end; p++ {
			list[p] = w
		}
	}
	r.bad = r.bad || p < len(list)
}
