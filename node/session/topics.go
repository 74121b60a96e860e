package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
)

// topics holds the volatile state of topics, dead-letter topics included, and
// executes the requests that are about a topic: DECLARE and PUB.
//
// Invariant 1: the groups of a topic are exactly the groups of groups.byID
// that read it.
type topics struct {
	*env
	list        []topic // by topic id
	forgetting  int     // producers that ops in the log's queue forget, or shrink
	wakes       wakes
	shares      shares
	idsProposed int // message ids that ops in the log's queue may add

	shrinkCursor uint32        // where the pass over the dedup windows continues
	shrinkAt     clock.Instant // when the next pass may begin
}

type topic struct {
	nextPartition uint16                // of a PUB that leaves the choice to the broker
	groups        container.List[group] // that read the topic, the newest first
	publishes     container.TokenBucket // of publish_max_rate
}

// at returns a topic, which need not exist.
func (ts *topics) at(id op.TopicID) *topic {
	if int(id) >= len(ts.list) {
		ts.list = append(ts.list, make([]topic, int(id)+1-len(ts.list))...)
	}
	return &ts.list[id]
}

// forget is called when a topic is deleted and has no groups left. The next
// topic with its id starts with fresh state.
func (ts *topics) forget(id op.TopicID) {
	if int(id) < len(ts.list) {
		ts.list[id] = topic{}
	}
}

// groupsOf returns the first of the groups that read a topic, or nil.
func (ts *topics) groupsOf(id op.TopicID) *group {
	if int(id) >= len(ts.list) {
		return nil
	}
	return ts.list[id].groups.Front()
}

// addReader adds a group to those of its topic.
func (ts *topics) addReader(g *group) { ts.at(g.topic).groups.PushFront(&g.inTopic, g) }

// removeReader removes a group from those of its topic.
func (ts *topics) removeReader(g *group) {
	// If the walk of wakes was to visit this group next, it skips it.
	if ts.wakes.next == g {
		ts.wakes.next = g.inTopic.Next()
	}
	ts.at(g.topic).groups.Remove(&g.inTopic)
}

// forgetReaders removes all groups.
func (ts *topics) forgetReaders() {
	for id := range ts.list {
		ts.list[id].groups = container.List[group]{}
	}
	ts.wakes = wakes{waiting: map[topicPartition]partitionEvent{}}
}
