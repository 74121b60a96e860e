package sim

import (
	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// jobModel is a plain model of one partition of a shared group: a list of its
// jobs, without an index. It replays the ops that the machine has accepted, and
// reports those that the rules of queues.md forbid.
type jobModel struct {
	w         *world
	group     *queueGroup
	partition op.PartitionID
	jobs      []modelJob  // jobs[i] has sequence i+1
	first     op.Sequence // the job that it has in Queue.ReadySince, or 0
}

type modelJob struct {
	state    jobState
	delivery op.DeliveryID
	receive  op.ReceiveID
	until    op.LogMillis // the deadline in flight, the due time while it waits
	grace    op.LogMillis // until when it may stay in flight after a Pause
	failures int64
	expired  bool // its last lease has expired, and that attempt may still be uncounted
	passed   bool // it is fresh, and the group knows that it waits for its key
}

type jobState uint8

const (
	jobFresh jobState = iota // never delivered
	jobInFlight
	jobWaiting // for its next attempt
	jobDying   // out of attempts
	jobSettled
)

func (s jobState) String() string {
	return [...]string{"fresh", "in flight", "waiting", "out of attempts", "settled"}[s]
}

func (m *jobModel) fail(property string, i int, format string, args ...any) {
	if !m.w.Waived(property, "an op keeps the rules of a shared group", m.w.model.IfLoss()) {
		m.w.Fail(property, "%v: "+format, append([]any{m.group.job(m.partition, op.Sequence(i+1))}, args...)...)
	}
}

func (m *jobModel) message(i int) queueMessage { return m.group.topic.messages[m.partition][i] }

// key returns the key that orders a job, "" if none does.
func (m *jobModel) key(i int) string {
	if key := m.message(i).key; key != "" && m.group.topic.On("by_key") {
		return key
	}
	return ""
}

// pause follows a Pause op of an entry with the log time now.
func (m *jobModel) pause(now, span op.LogMillis) {
	for i := range m.jobs {
		m.jobs[i].grace = now + graceMillis // also if a late extend revives it
		if m.jobs[i].state == jobInFlight {
			m.jobs[i].until += span
			m.w.Coverage.Reach("sim.lease_paused")
		}
	}
}

// apply follows an op that was not refused.
func (m *jobModel) apply(v machine.View, o *op.Op, res *machine.Result) {
	_, _, now := v.Applied()
	switch o.Kind {
	case op.KindDeal:
		m.dispatch(v, o, now)
		return
	case op.KindMove:
		m.jobs[o.Sequence-1].state = jobSettled
		return
	case op.KindAck, op.KindNack, op.KindExtend, op.KindExpire, op.KindDeadLetter:
	default:
		return
	}

	i := int(o.Sequence) - 1
	j := &m.jobs[i]
	if j.delivery != o.Delivery || j.state == jobSettled {
		m.fail(checker.PropertyReceipts, i, "the op %v of delivery %x is accepted; the job is %v under %x", o.Kind, o.Delivery, j.state, j.delivery)
		return
	}
	held := j.state == jobInFlight || j.state == jobWaiting && j.expired
	switch o.Kind {
	case op.KindDeadLetter:
		if j.state != jobDying && o.Cause != op.CauseReject {
			m.fail(checker.PropertyJobEnds, i, "it becomes a dead letter while it is %v, with %d charges", j.state, j.failures)
		}
		j.state = jobSettled
	case op.KindAck:
		j.state = jobSettled
	case op.KindExpire:
		if j.state != jobInFlight || now < j.until {
			m.fail(PropertyDeadline, i, "its lease expires at %d; it is %v until %d", now, j.state, j.until)
		}
		m.w.Coverage.Reach("sim.lease_expired")
		m.giveBack(i, o, res, now)
		j.expired = true
	case op.KindNack:
		if o.Reason == op.NackReject {
			j.state = jobDying
			m.endRun(i, now)
		} else if held {
			j.uncountAttempt()
			m.giveBack(i, o, res, now)
		}
	default:
		m.extend(i, held, now+op.LogMillis(o.DelayMillis))
	}
}

func (m *jobModel) extend(i int, held bool, until op.LogMillis) {
	j := &m.jobs[i]
	if !held {
		m.fail(checker.PropertyReceipts, i, "its lease is extended while it is %v", j.state)
	}
	if j.expired {
		m.w.Coverage.Reach("sim.expired_lease_extended")
		m.checkOrder(i, j.receive)
	}
	j.uncountAttempt()
	j.state, j.until = jobInFlight, until
}

// uncountAttempt takes back the failed attempt that an expired lease has
// counted.
func (j *modelJob) uncountAttempt() {
	if j.expired {
		j.failures--
		j.expired = false
	}
}

// giveBack ends a lease, by a nack or at its deadline. The machine chooses the
// jitter of the backoff.
func (m *jobModel) giveBack(i int, o *op.Op, res *machine.Result, now op.LogMillis) {
	j, spec := &m.jobs[i], m.group.topic
	least := op.LogMillis(o.DelayMillis)
	most := least
	if o.Kind == op.KindExpire || o.Reason == op.NackRetry {
		j.failures++
		if o.Flags&op.FlagDelay == 0 {
			backoff := op.LogMillis(doubled(spec.Span("backoff").Millis(), stage.QueueBackoffMaxMillis, int(j.failures)))
			least, most = min(backoff*9/10, stage.QueueBackoffMaxMillis), min(backoff*11/10, stage.QueueBackoffMaxMillis)
		}
	}
	j.state, j.until = jobWaiting, res.Due
	if attempts := spec.Int("attempts"); attempts > 0 && j.failures >= attempts {
		j.state = jobDying
	} else if res.Due+1 < now+least || res.Due > now+most+1 {
		m.fail(PropertyDueTime, i, "after the op %v it has %d charges, and is due in %d ms, not in %d to %d", o.Kind, j.failures, int64(res.Due-now), least, most)
	}
	m.endRun(i, now)
}

// endRun returns to the queue the in-flight jobs that follow job i and have the
// same key.
func (m *jobModel) endRun(i int, now op.LogMillis) {
	for k := i + 1; k < len(m.jobs) && m.key(i) != ""; k++ {
		if behind := &m.jobs[k]; behind.state == jobInFlight && m.key(k) == m.key(i) {
			m.w.Coverage.Reach("sim.key_run_ended")
			behind.state, behind.until = jobWaiting, now
		}
	}
}

// dispatch follows a dispatch batch. A step may have no effect, so the machine
// says which ones had. The model says whether they were allowed to.
func (m *jobModel) dispatch(v machine.View, o *op.Op, now op.LogMillis) {
	actual := v.Queue(m.group.id, m.partition)
	for n := range o.Steps() {
		s, id := o.Step(n), o.Delivery+op.DeliveryID(n)
		if s.Partition != m.partition {
			continue
		}
		i, until := int(s.Sequence)-1, now+op.LogMillis(s.LeaseMillis)
		j := &m.jobs[i]
		switch d, _ := actual.Delivery(s.Sequence); {
		case s.Action == op.ActionLease && d.Delivery == id:
			m.checkLease(i, now, now+v.Downtime())
			m.checkOrder(i, s.Receive)
			*j = modelJob{state: jobInFlight, delivery: id, receive: s.Receive, until: until, failures: j.failures}
		case s.Action == op.ActionRenew && j.state == jobInFlight && j.receive == s.Receive:
			m.w.Coverage.Reach("sim.receive_repeated")
			j.until = until
		case j.state == jobFresh && actual.HasJoinedKey(s.Sequence):
			m.w.Coverage.Reach("sim.job_blocked")
			j.passed = true
		}
	}
}

func (m *jobModel) checkLease(i int, now, delayTime op.LogMillis) {
	switch j := &m.jobs[i]; {
	case j.state == jobInFlight:
		m.fail(checker.PropertyLeaseOverlap, i, "it is leased at %d, and in flight under %x until %d", now, j.delivery, j.until)
	case j.state > jobWaiting:
		m.fail(checker.PropertyJobEnds, i, "it is leased while it is %v", j.state)
	case j.state == jobWaiting && now < j.until:
		m.fail(PropertyBackoff, i, "it is leased %d ms before it is due", j.until-now)
	case delayTime < m.message(i).due:
		m.fail(checker.PropertyEarly, i, "it is leased %d ms before its delay is over", m.message(i).due-delayTime)
	}
}

// checkOrder checks that key order allows a receive to get job i.
func (m *jobModel) checkOrder(i int, receive op.ReceiveID) {
	for k := 0; k < len(m.jobs) && m.key(i) != ""; k++ {
		o := &m.jobs[k]
		if k == i || o.state == jobSettled || m.key(k) != m.key(i) {
			continue
		}
		var wrong bool
		switch o.state {
		case jobInFlight:
			wrong = k > i || o.receive != receive
		case jobFresh:
			wrong = k < i && m.message(k).due == 0
		default:
			wrong = k < i || m.jobs[i].state == jobFresh
		}
		if wrong {
			m.fail(checker.PropertyKeyOrder, i, "it is leased while job %d of its key is %v", k+1, o.state)
		}
	}
}

// firstOfKeys returns the job that blocks each key: the key's first delivered
// job, or else its first job that was passed over.
func (m *jobModel) firstOfKeys() map[string]int {
	if !m.group.topic.On("by_key") {
		return nil
	}
	first := map[string]int{}
	for i, j := range m.jobs {
		if j.state == jobSettled || j.state == jobFresh && !j.passed || m.key(i) == "" {
			continue
		}
		if k, ok := first[m.key(i)]; !ok || m.jobs[k].state == jobFresh && j.state != jobFresh {
			first[m.key(i)] = i
		}
	}
	return first
}

// isDue reports whether a fresh or waiting job is due at a log time.
func (m *jobModel) isDue(i int, now, downtime op.LogMillis) bool {
	if m.jobs[i].state == jobWaiting {
		return m.jobs[i].until <= now
	}
	return m.message(i).due <= now+downtime
}

// compare compares the counts of the machine with those of the model.
func (m *jobModel) compare(v machine.View, after *op.Op) {
	_, _, now := v.Applied()
	var want machine.Counts
	first := m.firstOfKeys()
	for i, j := range m.jobs {
		k, taken := first[m.message(i).key]
		switch {
		case j.state == jobSettled:
		case j.state == jobInFlight:
			want.InFlight++
		case j.state == jobDying:
			want.Dead++
		case taken && k != i && (j.passed || j.state == jobWaiting):
			want.Blocked++
		case m.isDue(i, now, v.Downtime()):
			want.Ready++
		default:
			want.Delayed++
		}
	}
	got := v.Counts(m.group.id, m.partition, now)
	got.OldestReady, got.OldestBlocked = 0, 0
	if got != want {
		m.w.Note(PropertyJobCounts, "%s, group %q, partition %d: after the op %v the counts are %+v, and %+v in the model",
			m.group.topic.Name, m.group.name, m.partition, after.Kind, got, want)
	}
}

// noteReady updates Queue.ReadySince after an op.
func (m *jobModel) noteReady(v machine.View) {
	_, _, now := v.Applied()
	seq := m.ready(now, v.Downtime())
	if seq != 0 && m.ifCannotDefer(v, seq, now) != "" {
		seq = 0
	}
	if since := m.group.topic.ReadySince; seq != m.first {
		delete(since, m.group.job(m.partition, m.first))
		m.first, since[m.group.job(m.partition, seq)] = seq, m.w.Now
	}
}

// ifCannotDefer waives a check if the job comes after a delayed one, which its
// group may be unable to skip because of max_delayed (limits.md).
func (m *jobModel) ifCannotDefer(v machine.View, seq op.Sequence, at op.LogMillis) waiver.Reason {
	g, _ := v.Group(m.group.id)
	c, _ := v.Cursor(g.ID, m.partition)
	notDue, _ := v.NotDue(g.Topic, m.partition, c.NextFirst, at, 1)
	return waiver.When(m.w.delays.LacksDueTimes() && notDue > 0 && seq > c.NextFirst, "max_delayed is small")
}

// ready returns the sequence of a job that any receive could have at a log
// time, or 0.
func (m *jobModel) ready(now, downtime op.LogMillis) op.Sequence {
	first, blocked := m.firstOfKeys(), int64(0)
	seen := map[string]bool{} // keys of unsettled jobs so far
	for i, j := range m.jobs {
		if j.state == jobSettled {
			continue
		}
		key := m.key(i)
		k, taken := first[key]
		free := key == "" || taken && k == i || !taken && !seen[key]

		// The group looks ahead past only a limited number of jobs that wait
		// for their keys.
		reached := j.state != jobFresh || j.passed || blocked+m.passed(i) < m.group.topic.Int("max_blocked")
		if j.state <= jobWaiting && j.state != jobInFlight && free && reached && m.isDue(i, now, downtime) {
			return op.Sequence(i + 1)
		}
		if j.state == jobFresh && key != "" {
			blocked++
		}
		seen[key] = true
	}
	return 0
}

// passed returns how many jobs after the given one were passed over because
// their keys were busy.
func (m *jobModel) passed(after int) (n int64) {
	for _, j := range m.jobs[after+1:] {
		if j.state == jobFresh && j.passed {
			n++
		}
	}
	return n
}
