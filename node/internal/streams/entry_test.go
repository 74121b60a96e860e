package streams

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/internal/limits"
	"github.com/mortarmq/mortarmq/node/work"
)

type oneTopic struct{ Host }

func (oneTopic) TopicKey(Job) uint64 { return 1 }

// Goal: a reset stays as long as the chunks that follow it.
func TestTrimKeepsResetBeforeBlock(t *testing.T) {
	var rows Table
	rows.Init(oneTopic{}, new(work.Meter), &limits.State{StreamBytes: 100})
	var s member
	rows.addRecord(&s, 1, 100)
	afterFirst := s.Last
	rows.addEntry(&s, entry{kind: Reset, span: 1})
	rows.addRecord(&s, 2, 100)
	if rows.trim(&s); s.Trimmed != afterFirst || s.LostReset != 0 {
		t.Fatalf("after two blocks: %+v", s.Bounds)
	}
	rows.addRecord(&s, 3, 100)
	if rows.trim(&s); s.entries() != 1 || s.LostReset == 0 {
		t.Fatalf("after three blocks: %+v", s.Bounds)
	}
}
