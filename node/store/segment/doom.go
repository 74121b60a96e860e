package segment

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// searchIDs is how many topic ids one call of FindDeleted visits.
const searchIDs = work.EntriesMax / 2

// FindDeleted returns the sources of up to limit deleted topics that may have
// files, dropped ones too. It searches one range of ids. If that has none, the
// next call searches the next range, and so on in a circle.
func (s *Set) FindDeleted(deleted func(source op.TopicID) bool, limit int) (found []op.TopicID) {
	r := &s.removals
	end := min(r.searchAt+searchIDs, len(s.topics))
	s.work.Visit(end - r.searchAt)
	for id := max(r.searchAt, 1); id < end && len(found) < limit; id++ {
		t, source := cmp.Or(s.topics[id], r.byID[op.TopicID(id)]), op.TopicID(id-1)|1
		if t != nil && t.hasFiles && deleted(source) && !slices.Contains(found, source) {
			found = append(found, source)
		}
	}
	if len(found) == 0 {
		r.searchAt = end % max(len(s.topics), 1)
	}
	return found
}

// Doom drops topics, and removes their files without waiting for Unlink.
func (s *Set) Doom(doomed format.Doomed) {
	for _, source := range doomed.IDs() {
		s.work.Visit(1)
		for _, id := range [...]op.TopicID{source, source + 1} {
			s.DropTopic(id)
			if t := s.removals.byID[id]; t != nil && t.hasFiles {
				t.hasFiles = false // nothing is left to Unlink
				s.removals.doomed.push(t)
			}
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
