package machine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

func setSchedule(topic op.TopicID, name, value string, next uint64) op.Op {
	spec := op.ScheduleSpec{EveryMillis: 1000, Value: value, AllowOverlap: true}
	return (&op.ScheduleChange{Action: op.ScheduleSet, Name: name, Next: next, Spec: spec}).Op(topic)
}

func fireSchedule(topic op.TopicID, s *Schedule) op.Op {
	return (&op.ScheduleChange{Action: op.ScheduleFire, Name: s.Name, Revision: s.Revision, Time: s.Next, Next: s.Next + 1000}).Op(topic)
}

// Goal: an op that was planned before another change of its schedule makes no
// job, also if the schedule was deleted and made again.
func TestStaleOccurrence(t *testing.T) {
	l := newLog(t, op.Settings{Version: format.VersionFifth})
	id := l.topic("q", 1)
	change := func(action op.ScheduleAction) op.Op { return (&op.ScheduleChange{Action: action, Name: "s"}).Op(id) }
	l.must(setSchedule(id, "s", "", 1000))
	first := fireSchedule(id, l.v.Schedules().ByName(id, "s"))
	l.must(first)
	l.refused(wire.CodeMutationFenced, first)

	second := fireSchedule(id, l.v.Schedules().ByName(id, "s"))
	l.must(change(op.SchedulePause))
	l.refused(wire.CodeMutationFenced, second)
	l.must(change(op.ScheduleDelete))
	l.refused(wire.CodeUnknownSchedule, second)
	l.must(setSchedule(id, "s", "", 1000))
	l.refused(wire.CodeMutationFenced, first)
}

// Goal: the limits refuse one more schedule and one more byte, but no change
// within them. Deleting a topic frees its share.
func TestScheduleLimits(t *testing.T) {
	testtime.Heavy(t)
	for value, fit := range map[string]int{"": wire.MaxSchedules, strings.Repeat("v", 32<<10-6): wire.MaxSchedulesBytes / (32 << 10)} {
		l := newLog(t, op.Settings{Version: format.VersionFifth})
		id, other := l.topic("q", 1), l.topic("other", 1)
		for i := range fit {
			l.m.Apply(&l.h, new(setSchedule(id, fmt.Sprintf("%06d", i), value, 1000)), &Result{})
		}
		l.refused(wire.CodeQuotaExceeded, setSchedule(other, "s", "", 1000))
		l.must(setSchedule(id, "000000", value, 2000))
		l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("q")})
		l.must(setSchedule(other, "s", value, 1000))
	}
}

// Goal: one user leaves room to others. It may repeat a set, and gets its share
// back with a deleted topic.
func TestScheduleShares(t *testing.T) {
	testtime.Heavy(t)
	for value, fit := range map[string]int{"": 93_750, strings.Repeat("v", 32<<10-6): 1920} {
		l := newLog(t, op.Settings{Version: format.VersionSixth})
		id, other := l.topic("q", 1), l.topic("other", 1)
		set := func(topic op.TopicID, user uint32, number int) op.Op {
			spec := op.ScheduleSpec{EveryMillis: 1000, Value: value}
			return (&op.ScheduleChange{Action: op.ScheduleSet, Name: fmt.Sprintf("%06d", number), Next: 1000, Spec: spec, User: user}).Op(topic)
		}
		for i := range fit + 10 {
			l.m.Apply(&l.h, new(set(id, 1, i)), &Result{})
		}
		if got := len(l.v.Schedules().Of(id, "")); got != fit {
			t.Fatalf("the user has %d schedules, want %d", got, fit)
		}
		l.refused(wire.CodeQuotaExceeded, set(other, 1, 0))
		l.must(set(id, 1, 0))
		l.must(set(other, 2, 1))
		l.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("q")})
		l.must(set(other, 1, 0))
	}
}

// Goal: a checkpoint has the schedules of its beginning, while they fire,
// change and go with their topic.
func TestSchedulesInCheckpoint(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	l := newLog(t, op.Settings{Version: format.VersionSixth})
	id := l.topic("q", 1)
	step := func() {
		switch s := l.v.Schedules().Next(id, nil); {
		case s == nil || r.IntN(2) == 0:
			set := new(setSchedule(id, fmt.Sprint(r.IntN(200)), fmt.Sprint(r.Int()), 1000)).ScheduleChange()
			set.User = r.Uint32N(3)
			l.must(set.Op(id))
		case r.IntN(10) == 0:
			l.must((&op.ScheduleChange{Action: op.ScheduleDelete + op.ScheduleAction(r.IntN(2)), Name: s.Name}).Op(id))
		default:
			l.must(fireSchedule(id, s))
		}
	}
	for round, between := range []func(){step, func() { l.do(op.Op{Kind: op.KindTopicDelete, Name: []byte("q")}) }} {
		for range 400 {
			step()
		}
		want := l.m.Digest()
		l.m.BeginCheckpoint()
		if l.checkpoint(l.m.EncodeMetadata(nil), between).Digest() != want {
			t.Fatalf("round %d: another state is loaded", round)
		}
	}
}
