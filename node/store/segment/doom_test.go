package segment

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// Goal: among all ids that there can be, each deleted topic is found once,
// dropped or not, and no call visits more than its bound.
func TestFindDeletedIsBounded(t *testing.T) {
	s, meter := New(smallOptions()), new(work.Meter)
	s.SetMeter(meter)
	for id := range op.TopicID(65535) {
		s.topics = append(s.topics, &topic{id: id, hasFiles: true})
	}
	s.DropTopic(40001)
	s.DropTopic(40002)
	for _, want := range [][]op.TopicID{{1, 3, searchIDs - 1, 40001, 65533}, {5}} {
		var all []op.TopicID
		for range len(s.topics)/searchIDs + 1 + len(want) {
			meter.BeginTurn()
			asked := 0
			found := s.FindDeleted(func(id op.TopicID) bool { asked++; return slices.Contains(want, id) }, 2)
			if counted := meter.Turn().Entries; asked > counted || counted > searchIDs || len(found) > 2 {
				t.Fatalf("%d visited, %d counted, %d found", asked, counted, len(found))
			}
			all = append(all, found...)
			s.Doom(format.NewDoomed(found))
		}
		if !slices.Equal(all, want) {
			t.Errorf("found %d, not %d", all, want)
		}
	}
}
