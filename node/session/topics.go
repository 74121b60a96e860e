package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// topics holds what is volatile about topics and twins, and executes the
// requests that are about a topic: DECLARE and PUB.
//
// Invariant 1: the groups of a topic, linked by group.next, are exactly the
// groups of groups.byID that read it.
type topics struct {
	*env
	list       []topic // by topic id
	forgetting int     // producers that ops in the log's queue forget, or shrink
	wakes      wakes
	shares     shares

	shrinkPlace uint32        // where the round over the dedup windows goes on
	shrinkAt    clock.Instant // when the next one may begin
}

type topic struct {
	nextPartition uint16 // of a PUB that leaves the choice to the broker
	groups        *group // the first of those that read the topic
	readers       int    // their number

	publishFullAt clock.Instant // when the token bucket of publish_max_rate is full
}

// at returns a topic, which need not exist.
func (ts *topics) at(id op.TopicID) *topic {
	if int(id) >= len(ts.list) {
		ts.list = append(ts.list, make([]topic, int(id)+1-len(ts.list))...)
	}
	return &ts.list[id]
}

// groupsOf returns the first of the groups that read a topic, or nil.
func (ts *topics) groupsOf(id op.TopicID) *group {
	if int(id) >= len(ts.list) {
		return nil
	}
	return ts.list[id].groups
}

// addReader adds a group to those of its topic.
func (ts *topics) addReader(g *group) {
	t := ts.at(g.topic)
	if t.groups != nil {
		t.groups.prev = g
	}
	g.next, t.groups = t.groups, g
	t.readers++
}

// removeReader removes a group from those of its topic.
func (ts *topics) removeReader(g *group) {
	t := ts.at(g.topic)
	t.readers--
	if ts.wakes.next == g {
		ts.wakes.next = g.next
	}
	if g.next != nil {
		g.next.prev = g.prev
	}
	if g.prev != nil {
		g.prev.next = g.next
		return
	}
	assert(t.groups == g, "topics invariant 1: a group is not listed at its topic")
	t.groups = g.next
}

// forgetReaders removes all groups.
func (ts *topics) forgetReaders() {
	for id := range ts.list {
		ts.list[id].groups, ts.list[id].readers = nil, 0
	}
	ts.wakes = wakes{waiting: map[topicPartition]news{}}
}
