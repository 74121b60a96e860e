package shared

// This file indexes the jobs that Apply did not index when they were published
// (queues.md, "The index"). Indexing runs even if no receive is waiting.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Indexing may use at most half of a dispatch's work limits, so that jobs can
// still start while a backlog is indexed.
const (
	indexLooksMax = looksMax / 2
	indexStepsMax = op.DealMax / 2
)

// indexSizeMin is how many runs of consecutive jobs a partition's index may
// have even if other groups have used up the index memory. With none, the
// partition would need two commits to start each job.
const indexSizeMin = 32

// beyondBudgetMax bounds the steps of indexBeyondBudget in one partition.
const beyondBudgetMax = 64

// index adds steps to the batch that index unindexed jobs, as far as the index
// memory and the limits of the dispatch allow.
func (d *dispatch) index() {
	complete := true
	for i := range d.scans {
		if s := &d.scans[i]; s.view.LacksIndex() {
			complete = d.indexPartition(s) && complete
		}
	}
	// The job that should start next may be among those that this batch
	// indexes. If the batch completes the index, it is worth starting no job
	// until it commits. Never wait twice in a row, or a steady stream of
	// publishes would keep all jobs from starting.
	d.group.awaitsIndex = d.wait.hasAny(opsApplied) && complete && !d.group.awaitsIndex
}

func (d *dispatch) indexPartition(s *scan) (complete bool) {
	if s.view.IndexSuffices() {
		return false
	}
	room, isFull := s.view.IndexRoom(), d.gs.host.IndexIsFull()
	if isFull {
		room = min(room, max(0, indexSizeMin-s.view.IndexSize()))
	}
	if step, ok := s.view.PlainStep(); ok && room > 0 && d.mayIndex(false) {
		d.addIndexStep(&step)
		d.looks += indexLooksMax // this step indexes many jobs at once, so charge it the whole budget for indexing
		return false
	}

	var step op.Step // the open step, which grows while consecutive jobs have the same key and priority
	defer d.addIndexStep(&step)
	for seq, takesRoom := range s.view.Unindexed(isFull, d.now) {
		if takesRoom && room == 0 && step.Count == 0 || !d.mayIndex(step.Count > 0) {
			return false
		}
		rec, ok := d.read(s, seq)
		if !ok {
			// Indexing cannot skip an unreadable job that the group's cursor
			// has not reached. A job that the cursor has already passed can be
			// indexed later.
			if s.reading || seq >= s.view.NextFirst() || s.unreadable >= unreadableMax {
				return false
			}
			continue
		}
		next := s.view.IndexStep(seq, rec.Key, rec.Priority)
		if step.Count > 0 && seq == step.Sequence+op.Sequence(step.Count) && next.Key == step.Key && next.Priority == step.Priority {
			step.Count++
			continue
		}
		if takesRoom && room == 0 {
			return false
		}
		if takesRoom {
			room--
		}
		d.addIndexStep(&step)
		step = next
	}
	return true
}

// mayIndex reports whether indexing may examine one more job within its half of
// the dispatch's limits, and counts that job. stepIsOpen says that a step has
// yet to be added to the batch, and needs room too.
func (d *dispatch) mayIndex(stepIsOpen bool) bool {
	steps := d.batch.Steps()
	if stepIsOpen {
		steps++
	}
	if d.looks >= indexLooksMax || steps >= min(indexStepsMax, d.stepsMax) {
		d.stopAtBound()
		return false
	}
	return d.look()
}

func (d *dispatch) addIndexStep(step *op.Step) {
	if step.Count > 0 {
		d.batch.AppendStep(*step)
		d.wait.add(opsApplied)
		d.group.nextPart = step.Partition + 1
	}
}

// indexBeyondBudget is called when receives wait and no job may start. It
// indexes the next jobs even if the index is full, as long as each is the only
// waiting job of its key. So a full index blocks later jobs only if the next
// one would have to wait for its key anyway.
func (d *dispatch) indexBeyondBudget() {
	if d.wait.hasAny(opsApplied) { // wait until the jobs that this dispatch has already indexed are applied
		return
	}
	for i := range d.scans {
		s := &d.scans[i]
		if s.reading || s.unreadable > 0 || !s.view.LacksIndex() || !d.plan.TakesNew(s.part) {
			continue
		}
		d.indexLoneJobs(s)
		if d.gs.host.IndexIsFull() {
			// Poll, because no event tells when other groups free index memory,
			// or when an unindexed job becomes due.
			d.retryIn(memoryPause)
		}
	}
}

func (d *dispatch) indexLoneJobs(s *scan) {
	var seen [beyondBudgetMax]op.KeyHash
	keys, isFull := seen[:0], d.gs.host.IndexIsFull()
	for seq := range s.view.Unindexed(isFull, d.now) {
		if len(keys) == beyondBudgetMax || !d.look() {
			return
		}
		// A job that is not due would occupy the full index until then. So
		// defer it instead, which takes no entry for its key and is limited by
		// max_delayed.
		if delayed, _ := d.gs.view.Delays().NotDue(d.state.Topic, s.part, seq, d.now, 1); isFull && delayed > 0 {
			if s.view.DelayHoldsKey() || d.gs.host.DeferRoom() <= d.defers {
				return
			}
			d.addDefer(s.part, seq)
			d.wait.add(opsApplied)
			continue
		}
		rec, ok := d.read(s, seq)
		if !ok {
			return
		}
		step := s.view.IndexStep(seq, rec.Key, rec.Priority)
		if s.view.HasBacklog(&step, d.now) || step.Key != 0 && slices.Contains(keys, step.Key) {
			return
		}
		keys = append(keys, step.Key)
		d.addIndexStep(&step)
	}
}

// wakeToIndex wakes a group that has jobs to index.
func (gs *Groups) wakeToIndex(id op.GroupID) {
	if gs.view.LacksIndex(id) {
		gs.wake(gs.ensure(id))
	}
}

// onChange wakes the groups that may have jobs to index after the op o. That
// can be so if a group is new, was reset or has new settings. It can also be so
// if jobs were removed from its index without starting, which makes room for
// others.
func (gs *Groups) onChange(o *op.Op, res *machine.Result) {
	switch {
	case res.Code != wire.CodeOK:
	case max(o.Group, res.Group) != 0 && o.Kind != op.KindConfigure:
		gs.wakeToIndex(max(o.Group, res.Group))
	case len(gs.view.Readers(max(o.Topic, res.TopicID))) > wakesAtOnce:
		gs.scanning, gs.scanned = true, 0
	default:
		for _, id := range gs.view.Readers(max(o.Topic, res.TopicID)) {
			gs.wakeToIndex(id)
		}
	}
}

// wakesAtOnce is the most groups of a topic that onChange checks immediately.
// If the topic has more, the following turns scan all groups instead.
const wakesAtOnce = 4
