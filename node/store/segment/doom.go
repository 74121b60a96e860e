package segment

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// TopicsWithFiles yields the topics that may have files, dropped ones too.
func (s *Set) TopicsWithFiles(yield func(op.TopicID) bool) {
	for _, list := range [...][]*topic{s.topics, s.removals.topics.items} {
		for _, t := range list {
			if t != nil && t.hasFiles && t.id != format.SharedTopic && !yield(t.id) {
				return
			}
		}
	}
}

// Doom drops topics, and removes their files without waiting for Unlink.
func (s *Set) Doom(doomed format.Doomed) {
	for _, id := range doomed.IDs() {
		s.DropTopic(id)
		s.DropTopic(id + 1)
	}
	r := &s.removals
	for _, t := range r.topics.items {
		if t != nil && t.hasFiles && doomed.Has(t.id) {
			t.hasFiles = false // nothing is left to Unlink
			r.doomed.push(t)
		}
	}
	s.startRemovals()
}

// removeDoomed starts the next removals of Doom. It waits while a checkpoint
// syncs the directories that they would remove.
func (s *Set) removeDoomed() {
	r := &s.removals
	for !r.doomed.empty() && r.active < removalsMax && r.doomed.peek().busy == 0 && !s.checkpoint.syncing {
		t := r.doomed.pop()
		s.checkpoint.newNames = slices.DeleteFunc(s.checkpoint.newNames, func(other *topic) bool { return other == t })
		r.active++
		s.remove(t.dir(), nil)
	}
}

// Removing reports whether files of topics are being removed.
func (s *Set) Removing() bool { return s.removals.active > 0 || !s.removals.doomed.empty() }
