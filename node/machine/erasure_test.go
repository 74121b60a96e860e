package machine

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: the beginning of an erasure in all topics is one step of a turn, at the
// limit on topics, on schedules, or on the limited keys of a group.
func TestErasureBeginsInOneStep(t *testing.T) {
	some := op.Overrides("").With(op.SettingMaxBurst, 5)
	for _, c := range []struct {
		what  string
		count int
		add   func(name string, g op.GroupID) op.Op
	}{
		{"topics", 32_766, func(name string, _ op.GroupID) op.Op {
			return op.Op{Kind: op.KindTopicCreate, Name: []byte(name), Partitions: 1}
		}},
		{"schedules", wire.MaxSchedules, func(name string, _ op.GroupID) op.Op {
			return (&op.ScheduleChange{Action: op.ScheduleSet, Name: name, Next: 1, Spec: op.ScheduleSpec{EveryMillis: 1000, Key: name}}).Op(1)
		}},
		{"limited keys", wire.MaxLimitedKeys, func(name string, g op.GroupID) op.Op {
			return op.NewLimit(1, g, op.LimitChange{Key: name, Limits: some})
		}},
	} {
		q := newPriced(t, op.SettingMaxRatePerKey)
		for i := range c.count {
			if res := q.apply(c.add(fmt.Sprintf("k%06d", i), q.group)); res.Code != wire.CodeOK {
				t.Fatalf("%s: %d: %s", c.what, i, res.Message)
			}
		}
		q.v.Work().BeginTurn()
		began := time.Now()
		q.apply(op.Op{Kind: op.KindErase, Erasure: &op.ErasureChange{Action: op.EraseBegin, Receipt: &op.Receipt{Key: op.DigestKey([]byte("absent"))}}})
		t.Logf("%s: %v", c.what, time.Since(began))
		if visits := q.v.Work().Turn().Entries; visits > work.StepMax || q.v.Erasures().Removing() != 1 {
			t.Errorf("%s: %d visits begin %d erasures", c.what, visits, q.v.Erasures().Removing())
		}
	}
}
