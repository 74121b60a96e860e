package eraser

// This file turns the records that the scan has found into ops.

import "github.com/mortarmq/mortarmq/node/op"

// lettersBatchedMax limits the dead letters in all batches. HasRoomForHoles
// does not know them, so they may take a partition beyond its limit.
const lettersBatchedMax = 4096

// batches has the records of one segment that are not proposed yet. An op is of
// one erasure, and the keys of a segment alternate. So each erasure has a
// batch, or else each record would need an op.
type batches struct {
	segment op.Gap
	of      map[uint32][]op.ErasedRecord // by erasure
	order   []uint32                     // the keys of that map
	records int
}

// remove adds a record of the visited partition to the next op. It returns
// false if it must be called again later.
func (e *Eraser) remove(number uint32, erased op.ErasedRecord) bool {
	r, seq := e.round, erased.Sequence
	b, isKept := &r.batches, e.view.Erasures().IsKept(r.topic.ID, r.part, seq)
	isOutside := isKept && (seq < b.segment.First || seq > b.segment.Last)
	if (isOutside || r.topic.ID.IsTwin() && b.records >= lettersBatchedMax) && !e.flush() {
		return false
	}
	cause := ""
	if isOutside {
		x, _, isDone := e.locate(seq)
		if !isDone {
			return false
		}
		if b.segment = x; x.Last == 0 {
			cause = causeNoSegment
		}
	}
	if isKept && !e.view.Erasures().HasRoomForHoles(r.topic.ID, r.part) {
		cause = causeFull
	}
	switch {
	case cause == "":
		e.addToBatch(number, erased)
	case r.stage == stageLeftovers:
		e.blockAll(seq, cause)
	default:
		e.block(number, seq, cause)
	}
	return true
}

// addToBatch proposes the erasure's batch if the record fills it.
func (e *Eraser) addToBatch(number uint32, erased op.ErasedRecord) {
	r := e.round
	b := &r.batches
	if len(b.order) == 0 {
		b.of = map[uint32][]op.ErasedRecord{}
	}
	if _, isKnown := b.of[number]; !isKnown {
		b.order = append(b.order, number)
	}
	r.hasFound, b.of[number] = true, append(b.of[number], erased)
	b.records++
	if len(b.of[number]) >= op.ErasedMax/(1+len(e.view.Readers(r.topic.ID))) {
		e.proposeBatch(number)
	}
}

// flush proposes all batches. It returns false if it must be called again
// later, because too many ops are pending.
func (e *Eraser) flush() bool {
	b := &e.round.batches
	for ; len(b.order) > 0 && e.pending < pendingMax; b.order = b.order[1:] {
		e.proposeBatch(b.order[0])
		delete(b.of, b.order[0])
	}
	return len(b.order) == 0
}

func (e *Eraser) proposeBatch(number uint32) {
	r := e.round
	b := &r.batches
	if records := b.of[number]; len(records) > 0 {
		b.of[number], b.records = nil, b.records-len(records)
		c := &op.ErasureChange{Action: op.EraseRemove, Number: number, Serial: r.topic.Serial, Segment: b.segment, Records: records}
		e.propose(&op.Op{Kind: op.KindErase, Topic: r.topic.ID, Partition: r.part, Erasure: c})
	}
}

// removeTrimmed takes the trimmed records of the visited partition out of their
// segments. It returns false if it must be called again later.
func (e *Eraser) removeTrimmed() bool {
	r := e.round
	if r.trimmed == 0 {
		return true
	}
	x, isDamaged, isDone := e.locate(r.trimmed)
	if isDamaged {
		e.blockAll(r.trimmed, causeDamage)
	}
	if x.Last != 0 {
		c := &op.ErasureChange{Action: op.EraseRemove, Number: e.anyErasure(), Serial: r.topic.Serial, Segment: x}
		e.propose(&op.Op{Kind: op.KindErase, Topic: r.topic.ID, Partition: r.part, Erasure: c})
	}
	return isDone
}

// locate returns the range of the segment that has seq, and seals that if
// necessary. The range is zero if the segment is gone or cannot have holes. It
// returns false if it must be called again later.
func (e *Eraser) locate(seq op.Sequence) (_ op.Gap, isDamaged, isDone bool) {
	r, store := e.round, e.host.Store()
	x, _, ok := store.Candidate(r.topic.ID, r.part, seq)
	if !ok {
		x, ok = store.LastSegment(r.topic.ID, r.part)
		ok = ok && x.First <= seq
	}
	switch {
	case !ok && store.LayOut(r.topic.ID, r.part, seq):
		e.pause(pollPause)
		return op.Gap{}, false, false
	case !ok:
		return op.Gap{}, e.host.Damaged(r.topic.ID, r.part), true
	case x.Last == e.view.LastSeq(r.topic.ID, r.part) && !e.view.Retention().IsSealed(r.topic.ID, r.part):
		if e.pending == 0 {
			e.propose(&op.Op{Kind: op.KindTrim, Variant: op.VariantSeal, Topic: r.topic.ID, Partition: r.part})
		}
		if r.awaitsInput = e.pending > 0; !r.awaitsInput {
			e.pause(pollPause)
		}
		return op.Gap{}, false, false
	case x.Holes == "" && e.view.Erasures().IsKept(r.topic.ID, r.part, x.Last):
		// If the file of the next segment is missing, x is too long.
		if _, ok := e.read(x.Last); !ok {
			return op.Gap{}, !r.awaitsInput, !r.awaitsInput
		}
	}
	return x.Gap, false, true
}
