package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// scheduled is the first job of a schedule, in a queue with four attempts and a
// backoff of a minute.
type scheduled struct {
	*workflowLog
	at      op.Origin
	retries joboption.Retries
}

func newScheduled(t *testing.T, version uint8) *scheduled {
	l := newWorkflowLogOf(t, version)
	settings := op.Overrides("").With(op.SettingAttempts, 4).With(op.SettingBackoffBase, 60_000).With(op.SettingBackoffMax, 60_000)
	g := l.must((&op.Configuration{Topic: "nightly", Create: true, Queue: true, Settings: settings}).Op()).Group
	l.must((&op.ScheduleChange{Action: op.ScheduleSet, Name: "s", Next: 1000, Spec: op.ScheduleSpec{EveryMillis: 1000}}).Op(l.topicOf(g)))
	s := &scheduled{workflowLog: l, at: op.Origin{Group: g, Sequence: 1}}
	s.fire()
	return s
}

// fire applies an occurrence, and reports whether the job is then ready.
func (s *scheduled) fire() bool {
	topic := s.topicOf(s.at.Group)
	o := fireSchedule(topic, s.v.Schedules().ByName(topic, "s"))
	o.Name = []byte(wire.ScheduleJobName("s"))
	s.must(o)
	return s.job(s.at).State == wire.JobReady
}

func (s *scheduled) run() {
	s.t.Helper()
	s.id++
	o := op.Op{Kind: op.KindDeal, Group: s.at.Group, Delivery: op.DeliveryID(s.id)}
	o.AppendStep(op.Step{Sequence: s.at.Sequence, Receive: 1, LeaseMillis: 1000, Retries: uint64(s.retries)})
	s.want("leases", s.must(o).Count, uint64(1))
}

// fail runs the job, and lets it fail with the queue's backoff.
func (s *scheduled) fail() {
	s.t.Helper()
	s.run()
	s.nack()
}

func (s *scheduled) nack() {
	nack := s.answer(op.KindNack, s.at)
	nack.Flags = 0
	s.must(nack)
}

func (s *scheduled) failures() int { return int(s.delivery(s.at).Charges) }

// Goal: a due schedule gives its failed job a try that uses no attempt, except
// before the last attempt. The job still dies after its backoffs.
func TestExtraTry(t *testing.T) {
	s := newScheduled(t, feature.ExtraTries)
	s.fail()
	for range 5 {
		s.reload()
		s.want("gets an extra try", s.fire(), true)
		s.reload()
		s.fail()
		s.want("state during the backoff", s.job(s.at).State, wire.JobRetrying)
	}
	for failures := 1; failures < 4; failures++ {
		s.want("failures", s.failures(), failures)
		if failures == 3 {
			s.want("an extra try before the last attempt", s.fire(), false)
		}
		s.h.LogTime += 70_000
		s.fail()
	}
	s.want("waits for a retry after its attempts", s.delivery(s.at).State == DeliveryWaiting, false)
}

// Goal: a failed step gets an extra try for free too.
func TestExtraTryOfStep(t *testing.T) {
	s := newScheduled(t, feature.ExtraTries)
	for range 6 {
		s.run()
		s.must(s.plain(s.at, op.WorkflowFail, "pay"))
		s.nack()
		s.want("gets an extra try", s.fire(), true)
	}
}

// Goal: an occurrence ends no wait that the task, the handler or a hold has
// chosen, and none at all below format version 12.
func TestNoExtraTry(t *testing.T) {
	t.Run("own backoff", func(t *testing.T) {
		s := newScheduled(t, feature.ExtraTries)
		headers, _ := joboption.Encode(api.Options{Backoff: "1m"})
		s.retries = joboption.RetriesIn(headers)
		s.fail()
		s.want("ready", s.fire(), false)
	})
	t.Run("RetryLater, even in an extra try", func(t *testing.T) {
		const day = 24 * 3600_000
		s := newScheduled(t, feature.ExtraTries)
		s.fail()
		s.fire()
		s.run()
		nack := s.answer(op.KindNack, s.at)
		nack.LongDelayMillis = 60 * day
		s.must(nack)
		s.h.LogTime += 59 * day
		s.want("ready after 59 days", s.fire(), false)
		s.h.LogTime += 2 * day
		s.run()
	})
	t.Run("held in an extra try", func(t *testing.T) {
		s := newScheduled(t, feature.ExtraTries)
		s.fail()
		s.fire()
		s.run()
		s.must(s.diverge(s.at))
		s.want("holds", s.holds(s.at), uint32(1))
		s.want("ready", s.fire(), false)
	})
	t.Run("older format", func(t *testing.T) {
		s := newScheduled(t, feature.ExtraTries-1)
		s.fail()
		s.want("ready", s.fire(), false)
	})
}

// Goal: the attempt after an extra try whose lease has expired is not free.
func TestExtraTryEndsWithItsLease(t *testing.T) {
	s := newScheduled(t, feature.ExtraTries)
	s.fail()
	s.fire()
	s.run()
	s.h.LogTime += 2000
	s.must(s.answer(op.KindExpire, s.at))
	s.h.LogTime += 70_000
	s.fail()
	s.want("failures", s.failures(), 3)
}
