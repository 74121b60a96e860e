package store

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// An earlier release removed the files of deleted topics ahead of its log when
// the disk was full, and listed those topics as "doomed" in the superblock. No
// topic is doomed any more, but such a directory still opens. The store ignores
// the records of these topics, and clears the list once a checkpoint includes
// their deletion.

// Doomed returns the topics that the superblock names as doomed.
func (s *Store) Doomed() format.Doomed { return s.superblock.durable.Doomed }

// IsDoomed reports whether the store ignores the records of a topic. A later
// topic that reuses the id is not doomed.
func (s *Store) IsDoomed(topic op.TopicID) bool {
	return s.Doomed().Has(topic) && s.segments.Generation(topic) == 0
}

// EndDoom removes the doomed topics from the superblock, if all of them are
// deleted as of the entry applied. It asks for a checkpoint first if none has
// their deletion. It must not wait for a later entry: a commit may need a
// follower that needs a copy, and a store with doomed topics gives none.
func (s *Store) EndDoom(applied op.Number, deleted func(source op.TopicID) bool) {
	b := &s.superblock
	if b.doomEndsAt == 0 {
		if slices.ContainsFunc(s.Doomed().IDs(), func(id op.TopicID) bool { return !deleted(id) }) {
			return
		}
		b.doomEndsAt = applied
		s.WantCheckpoint(applied)
	}
	if s.state == stateRunning && b.stage == superblockIdle && s.CheckpointOp() >= b.doomEndsAt {
		b.wanted.Doomed = ""
		b.startRound()
	}
}

// Doom dooms no topic.
//
// Deprecated: A full disk is freed by its ballast, or by Drop.
func (s *Store) Doom(func(source op.TopicID) bool) (added []op.TopicID) { return nil }

// ForgetDoomed does nothing.
//
// Deprecated: EndDoom alone removes the names.
func (s *Store) ForgetDoomed(func(source op.TopicID) bool) {}
