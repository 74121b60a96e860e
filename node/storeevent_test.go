package node

import (
	"bytes"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a follower catches up although the leader's journal has rotted behind
// its last checkpoint, and no checkpoint is due by size or age.
func TestRotInLiveJournal(t *testing.T) {
	c := newLagging(t, func(c *Config) {
		s := &c.Store
		s.JournalFileBytes, s.JournalCapBytes, s.CheckpointBytes, s.CheckpointEvery = 4<<20, 64<<20, 16<<20, 60*clock.Minute
	})
	c.kill(c.late)
	topic, _ := c.serving().view.TopicByName([]byte("a"))
	value := []byte("this entry rots")
	c.commit(op.Op{Kind: op.KindPublish, Topic: topic.ID, Value: value})
	c.publish("a", 3, 100)
	c.level()
	// After a start the entries are no longer in memory.
	for _, i := range []int{c.lead, c.other} {
		c.kill(i)
		c.start(i)
	}
	c.level()
	d := c.leader().disk
	rotted := false
	for _, path := range d.Files() {
		if at := bytes.Index(d.ReadFile(path), value); at >= 0 && strings.HasPrefix(path, "journal/") {
			rotted = d.Rot(path, int64(at), []byte{1})
		}
	}
	c.start(c.late)
	c.level()
	if logs := strings.Join(c.leader().logs, "\n"); !rotted || !strings.Contains(logs, "the journal cannot be read") {
		t.Errorf("the leader has not met the rot: %s", logs)
	}
}
