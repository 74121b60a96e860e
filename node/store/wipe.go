package store

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// wipeStep is the longest pause between the steps of a wipe.
const wipeStep = clock.Second

const (
	// erasures is how often eraseIfDue acts in Options.EraseWithin.
	erasures = 4
	// firstErasure bounds its wait after a start. Otherwise a node that is
	// restarted often would never erase.
	firstErasure = 10 * clock.Minute
)

// wiping schedules an overwrite of the journal after records were removed,
// because the journal still has the ops that published them (storage.md,
// "Retention").
type wiping struct {
	wanted bool
	at     clock.Instant // of the next step

	// When a wipe was last begun or put off, and what the journal had taken.
	decidedAt clock.Instant
	taken     uint64

	removed bool          // WipeJournal was called
	eraseAt clock.Instant // of the next erasure; 0 before the first turn
	last    op.Number     // of the journal, at the last one
}

// WipeJournal requests that the journal's current content be overwritten on
// disk, as soon as no checkpoint, pin or follower needs it.
func (s *Store) WipeJournal() { s.wiping.wanted, s.wiping.removed = true, true }

// eraseIfDue clears the files that only this node can: its journal, however
// busy that is, and with it the checkpoint; and its shared segments. It needs
// no deadline, because the store asks for the free space every second.
func (s *Store) eraseIfDue() {
	w, within := &s.wiping, s.options.EraseWithin
	if w.eraseAt == 0 {
		w.eraseAt = s.now.Add(min(within/erasures, firstErasure))
	}
	if within == 0 || s.now < w.eraseAt {
		return
	}
	w.eraseAt = s.now.Add(within / erasures)
	// A follower that has been away since the last time takes a copy.
	s.cleaner.expired = w.last
	w.last, _ = s.journal.Last()
	s.journal.BeginWipe()
	if w.removed {
		s.segments.EraseShared()
	}
}

// wipeDeadline returns when continueWipe has something to do, or Never.
func (s *Store) wipeDeadline() clock.Instant {
	switch w := &s.wiping; {
	case s.journal.Wiping():
		return w.at
	case w.wanted:
		return max(w.at, w.decidedAt.Add(s.options.CheckpointEvery))
	}
	return clock.Never
}

// continueWipe begins a wipe, or takes its next step.
func (s *Store) continueWipe() {
	if s.now < s.wipeDeadline() {
		return
	}
	w := &s.wiping
	w.at = s.now.Add(min(wipeStep, s.options.CheckpointEvery))
	if !s.journal.Wiping() {
		// A journal that fills a file between two checkpoints overwrites the
		// old ones by itself, and a wipe would double what it writes.
		periods := uint64(s.now.Sub(w.decidedAt) / s.options.CheckpointEvery)
		w.wanted = s.journal.Taken()-w.taken > periods*uint64(s.options.JournalFileBytes)
		w.decidedAt, w.taken = s.now, s.journal.Taken()
		if w.wanted {
			return
		}
		s.options.Coverage.Reach("store.journal_wiped")
		s.journal.BeginWipe()
	}
	if last, retires := s.journal.ContinueWipe(); retires {
		s.retireJournalTo(last)
	}
	s.handleJournalEvents()
}

// retireJournalTo takes one step towards retiring the files that end with the
// entry last. Those that a pin or a follower needs stay.
func (s *Store) retireJournalTo(last op.Number) {
	first, sb := s.journal.FileOf(s.CheckpointOp()+1), &s.superblock
	switch {
	case s.Checkpointing():
	case first > sb.wanted.JournalFirst:
		// The checkpoint is older than the current file, and a quiet log may
		// have no op for another one.
		sb.wanted.JournalFirst = first
		sb.startRound()
	case sb.durable.JournalFirst < sb.wanted.JournalFirst:
		sb.startRound() // another round was in flight
	default:
		s.WantCheckpoint(last)
		s.cleaner.releaseJournal()
	}
}
