package store

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// A full disk may have no room for the entries before a deletion, or for the
// checkpoint after it. The superblock needs no room. So it names the topic as
// doomed, and from then on the store has no record of it: the files are
// removed, further records are not kept, and a start ignores what the
// checkpoint says of them. The name goes when a checkpoint has the deletion.

// doomBatch is how many topics are doomed at a time.
const doomBatch = 16

// Doom dooms some of the topics that have files and whose deletion is
// committed. It returns their sources' ids. It also works while a start waits
// for space. Among many topics it takes several calls to find them.
func (s *Store) Doom(deleted func(source op.TopicID) bool) (added []op.TopicID) {
	b := &s.superblock
	if s.state != stateRunning && (s.state != stateRecovering || s.recoverer.stage < recoverRewriteJournal) || b.stage != superblockIdle {
		return nil
	}
	ids := b.wanted.Doomed.IDs()
	added = s.segments.FindDeleted(deleted, min(doomBatch, format.DoomedMax-len(ids)))
	if len(added) > 0 {
		for len(s.cleaner.pins) > 0 {
			s.cleaner.pins[0].Release()
		}
		b.wanted.Doomed, b.dooming = format.NewDoomed(append(ids, added...)), true
		b.startRound()
	}
	return added
}

// Doomed returns the topics that are doomed, or about to be.
func (s *Store) Doomed() format.Doomed {
	b := &s.superblock
	if b.dooming {
		return b.writing.Doomed
	}
	return b.durable.Doomed
}

// finishDoom continues when both slots name the topics.
func (b *superblockWriter) finishDoom() {
	b.dooming = false
	b.store.segments.Doom(b.durable.Doomed)
}

// ForgetDoomed is called with BeginCheckpoint. The doomed topics that are
// deleted as of that checkpoint need no name once it counts.
func (s *Store) ForgetDoomed(deleted func(source op.TopicID) bool) {
	s.checkpointer.deleted = format.NewDoomed(slices.DeleteFunc(s.Doomed().IDs(), func(id op.TopicID) bool { return !deleted(id) }))
}

// EndDoom removes the doomed topics from the superblock, if all of them are
// deleted as of the entry applied. It asks for a checkpoint first if none has
// that entry. It must not wait for a later entry: a commit may need a follower
// that needs a copy, and a store with doomed topics gives none.
func (s *Store) EndDoom(applied op.Number, deleted func(source op.TopicID) bool) {
	b := &s.superblock
	if s.state != stateRunning || b.stage != superblockIdle || s.checkpointer.stage != checkpointIdle || s.segments.Removing() ||
		slices.ContainsFunc(b.durable.Doomed.IDs(), func(id op.TopicID) bool { return !deleted(id) }) {
		return
	}
	if applied > b.durable.CheckpointOp {
		s.WantCheckpoint(applied)
		return
	}
	b.wanted.Doomed = ""
	b.startRound()
}
