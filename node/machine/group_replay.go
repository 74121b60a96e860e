package machine

// This file remembers which messages the last reset of a group delivers again.
// The dead letters of those messages, and the copies that redrives have made of
// them, would deliver them a second time and out of order (broker.md,
// "Replays").

import "github.com/mortarmq/mortarmq/node/op"

// replay returns the messages that the last reset of partition p has put ahead
// of the cursor. It returns the zero range if there were none.
func (g *group) replay(p op.PartitionID) seqRange {
	if g.replays == nil {
		return seqRange{}
	}
	return g.replays[p]
}

// setReplay stores r for partition p. A checkpoint stores it with the cursor,
// so call changeCursor first.
func (m *Machine) setReplay(g *group, p op.PartitionID, r seqRange) {
	if r.from > r.to {
		r = seqRange{}
	}
	if g.replays == nil && r != (seqRange{}) {
		g.replays = make([]seqRange, g.partitions)
		m.groups.grow(g, uint64(g.partitions)*replaySize)
	}
	if g.replays != nil {
		g.replays[p] = r
	}
}

// IsReplayed reports whether the last reset of group id has made it read
// message seq of partition p. It is false once that message is removed, because
// the group may then never have got it.
func (v View) IsReplayed(id op.GroupID, p op.PartitionID, seq op.Sequence) bool {
	g := v.m.groups.find(id)
	r := g.replay(p)
	return seq != 0 && r.from <= seq && seq <= r.to && v.Retention().NextKept(g.topic, p, seq) == seq
}

// IsSuperseded reports whether group id must skip message seq of partition p,
// which a redrive has made as a copy of the message original, because a later
// reset has made the group read the original itself.
func (v View) IsSuperseded(id op.GroupID, p op.PartitionID, seq, original op.Sequence) bool {
	return original < seq && seq <= v.m.groups.find(id).replay(p).to && v.IsReplayed(id, p, original)
}
