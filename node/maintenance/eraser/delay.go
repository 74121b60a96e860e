package eraser

// This file says which erasures a round cannot finish, and why.

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
)

// delays has the reasons why erasures stay removing after a round, by erasure.
type delays struct {
	holds     map[uint32]hold
	obstacles map[uint32]obstacle
}

// hold is a matching record that a workflow of someone else still needs.
type hold struct {
	topic op.TopicID
	part  op.PartitionID
	seq   op.Sequence
	text  string
	// needed is an erased child that an unfinished ancestor needs, if any.
	needed workflows.Outcome
}

// obstacle is a record that cannot be read or removed.
type obstacle struct {
	topic  op.TopicID
	part   op.PartitionID
	seq    op.Sequence
	text   string
	isFull bool // its partition has no room for holes
}

// The causes of an obstacle. Each ends a sentence about a partition.
const (
	causeDamage    = "is damaged, and must be repaired first"
	causeNoSegment = "is damaged, or has a segment of format version 1"
	causeFull      = "can take no more holes until retention has removed older records"
)

func (d *delays) has(number uint32) bool {
	_, isHeld := d.holds[number]
	_, isBlocked := d.obstacles[number]
	return isHeld || isBlocked
}

// block keeps an erasure from finishing in this round, because of the record
// seq of the visited partition.
func (e *Eraser) block(number uint32, seq op.Sequence, cause string) {
	r := e.round
	if _, isKnown := r.obstacles[number]; isKnown {
		return
	}
	o := obstacle{topic: r.topic.ID, part: r.part, seq: seq, isFull: cause == causeFull}
	o.text = fmt.Sprintf("partition %d of %s %s", r.part, r.topic.Name, cause)
	if o.isFull {
		o.text += "; " + format.NeedsVersion("going beyond that limit", feature.LetterBlocks)
	}
	r.obstacles[number] = o
}

// blockAll is block for a record whose owner is unknown. It spares only the
// erasures that the record cannot match.
func (e *Eraser) blockAll(seq op.Sequence, cause string) {
	r := e.round
	if len(r.obstacles) == len(r.erasures) {
		return
	}
	e.view.Work().Visit(len(r.erasures) / 32)
	for _, number := range r.erasures {
		// Only its tags make the record of a log match. They may be inherited
		// from any topic, so a receipt's topics spare nothing.
		x, _ := e.view.Erasures().Next(number - 1)
		if !e.visitsLog() || x.Job == "" && e.view.Erasures().IsOlder(number, r.topic.ID, r.part, seq) {
			e.block(number, seq, cause)
		}
	}
}

// noteOverlap records that something matches both first and a later erasure.
// The scan treats it as belonging to first alone.
func (r *round) noteOverlap(first, later uint32) {
	if !slices.Contains(r.overlaps[later], first) {
		r.overlaps[later] = append(r.overlaps[later], first)
	}
}

// shareDelays makes an erasure wait with the earlier ones that it overlaps.
// Otherwise a repeated erasure would complete while the first one still has
// something to remove.
func (r *round) shareDelays() {
	for _, later := range r.erasures {
		for _, first := range r.overlaps[later] {
			if o, isBlocked := r.obstacles[first]; isBlocked && !r.has(later) {
				r.obstacles[later] = o
			}
			if h, isHeld := r.holds[first]; isHeld && !r.has(later) {
				r.holds[later] = h
			}
		}
	}
}

// isStillDelayed reports whether an erasure waits for the same reason as in the
// last round, so that another round could not finish it. Only a round can tell
// whether damage is repaired.
func (e *Eraser) isStillDelayed(number uint32) bool {
	if o, isBlocked := e.obstacles[number]; isBlocked {
		return o.isFull && !e.view.Erasures().HasRoomForHoles(o.topic, o.part) && e.view.Erasures().IsKept(o.topic, o.part, o.seq)
	}
	h, isHeld := e.holds[number]
	if !isHeld || e.pinned(h.topic, h.part, h.seq) != h.seq {
		return false
	}
	now, _ := e.view.Workflows().NextOutcome(h.needed.At)
	return h.needed.Need == workflows.NeedNone || now == h.needed
}
