package sim

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// lookupWatch sends an operator's queries about jobs: lookups by id or by name,
// and lists. It checks a response only if no op has affected the group since
// the query, because only then is there a single correct response.
type lookupWatch struct {
	blindCheck
	w    *world
	open map[uint64]*lookup // by the id of the query
}

// lookup is a pending query about the jobs of a group.
type lookup struct {
	inspect.ListJobs // a lookup of one job or name has only its In
	name             string
	group            *queueGroup
	changes          int // the value of group.changes when the query was sent

	// These fields are set only for a list query.
	selected map[wire.JobID]bool // the jobs that matched the query when it was sent
	listed   map[wire.JobID]bool // the jobs on the pages that were returned so far
}

// lookupPermille is the probability, in permille, that a periodic sample sends
// a query about jobs.
const lookupPermille = 400

func (lw *lookupWatch) ask(n *simNode) {
	w, r := lw.w, prng.New(uint64(lw.w.Now))
	if len(w.queues.models) == 0 || w.Quiesced || !r.Bool(lookupPermille) {
		return
	}
	m := w.queues.models[r.Intn(len(w.queues.models))]
	g := m.group
	if len(m.jobs) == 0 || !m.looksUp && !w.audit.on || !lw.isCurrent(n, g) {
		return
	}

	v, i := n.process.Machine().View(), r.Intn(len(m.jobs))
	l := &lookup{group: g, changes: g.changes}
	l.In = inspect.In{Topic: g.topic.Name, Group: g.name}
	var q query.Query
	switch {
	case r.Bool(400):
		l.Max, l.Brief = []int{2, 1000}[r.Intn(2)], r.Bool(700)
		_, _, now := v.Applied()
		meter := *v.Work()
		if j, _ := v.Job(g.id, m.partition, op.Sequence(i+1), now); j.State != wire.JobDone && j.State != wire.JobForgotten && r.Bool(800) {
			l.State = j.Reported()
		}
		if r.Bool(200) {
			l.Key = []byte(m.message(i).key)
		}
		q = query.New(l.ListJobs)
		l.selected, l.listed = l.selection(v, now), map[wire.JobID]bool{}
		*v.Work() = meter // the check's queries must not count as work of the node
	case m.jobs[i].name != "" && r.Bool(500):
		l.name = m.jobs[i].name
		q = query.New(inspect.LookUpName{In: l.In, Name: l.name})
	default:
		q = query.New(inspect.LookUpJob{In: l.In, ID: m.idOf(v, i)})
	}
	lw.send(n, l, q)
}

func (lw *lookupWatch) send(n *simNode, l *lookup, q query.Query) {
	lw.open[n.query(q)] = l
	n.wantTurn()
}

// isCurrent reports whether n is the leader, and the model of g is at the same
// point in the log as n.
func (lw *lookupWatch) isCurrent(n *simNode, g *queueGroup) bool {
	return n == lw.w.leader && lw.w.queues.sharedGroup(n, g.topic.Name, g.name) == g
}

func (lw *lookupWatch) answered(n *simNode, a *query.Reply) {
	l := lw.open[a.ID]
	delete(lw.open, a.ID)
	if l == nil || l.changes != l.group.changes || !lw.isCurrent(n, l.group) {
		return
	}
	v := n.process.Machine().View()
	meter := *v.Work()
	switch {
	case l.name != "" && (a.Code == wire.CodeOK || a.Code == wire.CodeUnknownJob):
		lw.checkNamed(l, jobsIn(a))
	case a.Code != wire.CodeOK:
	case l.listed != nil:
		lw.checkPage(n, l, query.AnswerOf[inspect.JobList](a))
	default:
		j := query.AnswerOf[inspect.JobInfo](a)
		l.group.models[j.ID.Partition].checkJob(v, &j)
	}
	*v.Work() = meter // the check's queries must not count as work of the node
}

// checkNamed compares got, the response to a lookup by name, with the model. If
// the newest published job with that name has not started, it must be listed
// first.
func (lw *lookupWatch) checkNamed(l *lookup, got []inspect.JobInfo) {
	want := l.group.jobsNamed(l.name)
	newest, published := l.group.unstarted(l.name)
	agrees := len(got) == len(want)
	for k := 0; agrees && k < len(got); k++ {
		agrees = slices.ContainsFunc(want, func(s jobStart) bool {
			isJob := uint16(s.model.partition) == got[k].ID.Partition && uint64(s.i+1) == got[k].ID.Sequence
			return isJob && (k > 0 || !published || s == newest)
		})
	}
	if !agrees {
		lw.w.Note(PropertyLookup, "%s: a lookup of the name %q has %+v, and the model has %v", l.Topic, l.name, got, want)
	}
}

// selection returns the jobs that the list query l must return at log time now.
// It finds them by looking up each job individually.
func (l *lookup) selection(v machine.View, now op.LogMillis) map[wire.JobID]bool {
	selected := map[wire.JobID]bool{}
	for _, m := range l.group.models {
		for i := range m.jobs {
			j, _ := v.Job(l.group.id, m.partition, op.Sequence(i+1), now)
			isPast := j.State == wire.JobDead && j.HasEndTime && !j.LetterLive
			if l.State.Selects(j.Reported()) && !isPast && (len(l.Key) == 0 || string(l.Key) == m.message(i).key) {
				selected[m.idOf(v, i)] = true
			}
		}
	}
	return selected
}

// checkPage checks one page of a list of jobs, and requests the next page. If
// the mere passing of time has changed a job's state since the first query, the
// list may include or omit the job.
func (lw *lookupWatch) checkPage(n *simNode, l *lookup, a inspect.JobList) {
	for _, j := range a.Jobs {
		m, i := l.group.models[j.ID.Partition], int(j.ID.Sequence)-1
		if l.listed[j.ID] || !l.State.Selects(j.Reported()) || len(l.Key) > 0 && string(l.Key) != m.message(i).key {
			m.fail(PropertyLookup, i, "it is %v, and listed twice or wrongly among the %v jobs with the key %q", j.State, l.State, l.Key)
		}
		l.listed[j.ID] = true
	}
	if !a.Done {
		l.From = a.Next
		lw.send(n, l, query.New(l.ListJobs))
		return
	}

	lw.w.Coverage.Reach("sim.jobs_listed")
	v := n.process.Machine().View()
	still := l.selection(v, n.late.leaderTime(v)+op.LogMillis(lateMax.Millis()))
	for _, m := range l.group.models {
		for i := range m.jobs {
			// A cancelled job may have lost its record, and so its key.
			hasKey := len(l.Key) == 0 || m.jobs[i].state != jobSettled
			if id := m.idOf(v, i); l.selected[id] && still[id] && hasKey && !l.listed[id] {
				m.fail(PropertyLookup, i, "it is missing among the %v jobs with the key %q", l.State, l.Key)
			}
		}
	}
}

// modelResult is the result of the ack that has settled a job.
type modelResult struct {
	value []byte
	at    uint64 // the timestamp of the result's record, in Unix ms
}

// noteResult records the result of an Ack op that took effect, and checks that
// it is the result that the client sent.
func (m *jobModel) noteResult(o *op.Op, res *machine.Result) {
	t, i, p, seq := m.group.topic, int(o.Sequence)-1, uint16(o.Partition), uint64(o.Sequence)
	isDropped := !o.HasResult && m.w.Coverage.Count("node.result_dropped") > 0 // a disk was full
	if o.HasResult != t.HasResult(p, seq) && !isDropped || o.HasResult && !t.IsResult(p, seq, o.Result()) {
		m.fail(PropertyResult, i, "its ack is stored with another result than its client gave: %t, %d bytes", o.HasResult, len(o.Result()))
	}
	m.jobs[i].isDropped = o.Reason == op.AckResultDropped
	if o.HasResult {
		m.jobs[i].result = &modelResult{slices.Clone(o.Result()), res.Append.Timestamp}
	}
}

// resultWatch looks up jobs in the queues that have results, and waits for
// unfinished jobs, as a client does. It compares the responses with the model.
type resultWatch struct {
	blindCheck
	w    *world
	open map[uint64]*jobQuestion // by the id of the query
}

type jobQuestion struct {
	model  *jobModel
	index  int
	resets int // the value of model.resets when the query was sent
	waits  bool

	node        *simNode
	incarnation int
	endedAt     clock.Instant // by Health.Served: when its job was first seen settled, or 0
}

// waitLateMax is how long after a job's end a query that waits for the job may
// stay unanswered. The query may first have to wait 3 s for the read barrier.
const waitLateMax = 3*clock.Second + lateMax

// jobQuestions is how many jobs of each partition are queried at each periodic
// sample.
const jobQuestions = 3

func (rw *resultWatch) ask(n *simNode) {
	w, v := rw.w, n.process.Machine().View()
	rw.checkWaits(n)
	r := prng.New(uint64(w.Now))
	for _, m := range w.queues.models {
		t := m.group.topic
		if t.Int("results") == 0 || len(m.jobs) == 0 || w.QueuesLost {
			continue
		}
		for range jobQuestions {
			i := r.Intn(len(m.jobs))
			in, id, waits := inspect.In{Topic: t.Name, Group: m.group.name}, m.idOf(v, i), m.jobs[i].state != jobSettled
			q := query.New(inspect.LookUpJob{In: in, ID: id, Result: true})
			if waits {
				q = query.New(operator.AwaitJobs{In: in, IDs: []wire.JobID{id}})
			}
			rw.open[n.query(q)] = &jobQuestion{model: m, index: i, resets: m.resets, waits: waits, node: n, incarnation: n.incarnation}
		}
		n.wantTurn()
	}
}

// checkWaits fails the run if a query still waits for a job that has ended more
// than waitLateMax ago.
func (rw *resultWatch) checkWaits(n *simNode) {
	late := uint64(0)
	for id, q := range rw.open { // order-free: a maximum, and independent updates
		switch {
		case q.incarnation != q.node.incarnation || q.resets != q.model.resets:
			delete(rw.open, id)
		case rw.w.QueuesLost:
			rw.w.Waived(PropertyResult, "a lookup has its result", rw.w.IfQueuesLost())
			delete(rw.open, id)
		case q.node != n || !q.waits || q.model.jobs[q.index].state != jobSettled:
		case q.endedAt == 0:
			q.endedAt = n.health.Served
		case n.health.Served.Sub(q.endedAt) > waitLateMax:
			late = max(late, id)
		}
	}
	if q := rw.open[late]; q != nil {
		q.model.fail(PropertyResult, q.index, "it has ended long ago, and the wait for it goes on")
	}
}

func (rw *resultWatch) answered(n *simNode, a *query.Reply) {
	q, ok := rw.open[a.ID]
	delete(rw.open, a.ID)
	if !ok || a.Code != wire.CodeOK || q.resets != q.model.resets || rw.w.Waived(PropertyResult, "a lookup has its result", rw.w.IfQueuesLost()) {
		return
	}
	m, j, told := q.model, &q.model.jobs[q.index], query.AnswerOf[inspect.JobInfo](a)
	switch {
	case q.waits && j.state == jobSettled:
		rw.w.Coverage.Reach("sim.job_awaited")
	case q.waits && n.process.Accepts() && !n.process.Stopping():
		m.fail(PropertyResult, q.index, "the wait for it ends while it is %v", j.state)
	case q.waits:
	case told.State == wire.JobDone && told.ResultDropped != j.isDropped:
		m.fail(PropertyResult, q.index, "its result was dropped: %t, but a lookup says otherwise", j.isDropped)
	case told.HasResult:
		rw.w.Coverage.Reach("sim.result_read")
		if j.result == nil || !bytes.Equal(told.Result, j.result.value) {
			m.fail(PropertyResult, q.index, "a lookup has a result of %d bytes that is not that of its ack", len(told.Result))
		}
	case told.State == wire.JobDone && j.result != nil:
		if rw.mayHaveExpired(n, m.group, j.result) {
			rw.w.Coverage.Reach("sim.result_expired")
		} else {
			m.fail(PropertyResult, q.index, "a lookup says that it is done, and lacks its result")
		}
	}
}

// mayHaveExpired reports whether a result is as old as keep_finished_ms by the
// clock of some node.
func (rw *resultWatch) mayHaveExpired(n *simNode, g *queueGroup, r *modelResult) bool {
	keep := uint64(n.process.Machine().View().Results().KeepFinished(g.id))
	return slices.ContainsFunc(rw.w.nodes, func(n *simNode) bool { return r.at+keep <= uint64(n.clock.Read().Wall) }) ||
		rw.w.Waived(PropertyResult, "a result is kept for its time", waiver.When(rw.w.model.wallStepped, "a wall clock has stepped"))
}

// This section has jobModel's rules for what a lookup may report about a job
// (jobs.md).

// lookupStates lists, for each state in the model, the job states that a lookup
// may report.
var lookupStates = [...][]wire.JobState{
	jobFresh:    {wire.JobDelayed, wire.JobReady, wire.JobBlocked},
	jobInFlight: {wire.JobRunning},
	jobWaiting:  {wire.JobRetrying, wire.JobReady, wire.JobBlocked},
	jobDying:    {wire.JobDead},
	jobSettled:  {wire.JobDone, wire.JobDead, wire.JobCancelled, wire.JobForgotten},
}

// noteReason records the reason why job i has ended, if it is about to become a
// dead letter. Only the first call for a job has an effect.
func (m *jobModel) noteReason(i int) {
	j := &m.jobs[i]
	if j.hasReason {
		return
	}
	j.hasReason = true
	switch {
	case j.state != jobDying:
	case !m.isSpent(i):
		j.reason = wire.JobReasonRejected
	case j.expired:
		j.reason = wire.JobReasonLeaseExpired
	default:
		j.reason = wire.JobReasonFailed
	}
}

// compareLookups looks up each job of the partition in the state machine, and
// compares it with the model. after is the op that was just applied.
func (m *jobModel) compareLookups(v machine.View, after *op.Op) {
	_, _, now := v.Applied()
	for i := range m.jobs {
		j := &m.jobs[i]
		got, _ := v.Job(m.group.id, m.partition, op.Sequence(i+1), now)
		m.compareName(v, i, &got)
		waits := j.state == jobFresh || j.state == jobWaiting
		if !m.agrees(v, i, &got) || waits && m.isDue(i, now, v.Delays().Downtime()) != (got.Due == 0) {
			m.fail(PropertyLookup, i, "after the op %v a lookup says %+v; it is %v %v until %d", after.Kind, got, j.state, j.end, j.until)
			return
		}
	}
}

// agrees reports whether got is a valid lookup result for job i, at the applied
// log time or later. The broker may forget how a job has ended only after
// keep_finished_ms, unless the group has skipped a gap that retention left.
func (m *jobModel) agrees(v machine.View, i int, got *machine.JobView) bool {
	j := &m.jobs[i]
	switch {
	case !slices.Contains(lookupStates[j.state], got.State):
		return false
	case got.State == wire.JobForgotten && j.mayForget:
		return true
	case got.State == wire.JobForgotten:
		return j.endedAt == 0 || m.hasGaps && j.end != wire.JobCancelled ||
			m.w.leader.late.leaderTime(v)+v.Delays().Downtime()+1 >= j.endedAt+v.Results().KeepFinished(m.group.id)
	case j.hasReason && j.end != 0 && j.end != wire.JobDone && (got.Reason != j.reason || got.ReplacedBy != j.replacedBy):
		return false
	case j.end != 0:
		return got.State == j.end && (j.successor == 0 || got.Successor == j.successor && !got.LetterLive)
	case j.state >= jobDying:
		return !j.dropped || got.State != wire.JobDone
	case j.state == jobFresh:
		return got.Due == 0 || got.Due+v.Delays().Downtime() == m.message(i).due
	}
	isTimely := got.Due == j.until || j.state == jobInFlight && got.Due == j.until+1 || j.state == jobWaiting && got.Due == 0 // a deadline is rounded up
	return isTimely && got.Cancelling == j.cancelled && int64(got.Attempts) == j.attempts
}

// idOf returns the id of a job.
func (m *jobModel) idOf(v machine.View, i int) wire.JobID {
	g, _ := v.Group(m.group.id)
	return v.JobID(v.JobTag(g.Topic, wire.ClusterTag(m.w.ClusterID)), g.Topic, m.partition, op.Sequence(i+1))
}

// checkJob compares the fields of a lookup with the model.
func (m *jobModel) checkJob(v machine.View, got *inspect.JobInfo) {
	i := int(got.ID.Sequence) - 1
	j, message := &m.jobs[i], m.message(i)
	hasError := j.state < jobSettled || got.Letter.Sequence != 0 && got.HasRecord
	// After a lease has expired, the broker may cut out the middle of a long
	// error text, so compare only its end.
	ending := j.errorText[max(0, len(j.errorText)-wire.MaxJobError/4):]
	if !j.expired {
		ending = j.errorText
	}
	var wrong string
	switch {
	case !m.agrees(v, i, &got.JobView):
		wrong = "state, attempts or time"
	case got.Name != j.heldName():
		wrong = "name"
	case hasError && !bytes.HasSuffix(got.Error, ending),
		(got.State == wire.JobDead || got.State == wire.JobCancelled) && len(got.Error) == 0:
		wrong = "error"
	case !got.HasRecord && j.state < jobSettled && !m.w.Waived(PropertyLookup, "a lookup has the record", m.w.leader.health.If(stage.Unreadable)),
		got.HasRecord && stage.Identity(got.Record.Key, got.Record.Value) != m.group.topic.Records[m.partition][i].Payload,
		got.HasRecord && got.Record.Priority != message.priority:
		wrong = "record"
	default:
		return
	}
	m.fail(PropertyLookup, i, "a lookup has the wrong %s: %+v, %q, %.40q; it is %v %v", wrong, got.JobView, got.Name, got.Error, j.state, j.end)
}
