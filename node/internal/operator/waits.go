package operator

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// WaitsMax bounds the queries that wait for the end of a job.
	WaitsMax = 10_000
	// AwaitedMax bounds the jobs that they name together, and so the work of a
	// sweep.
	AwaitedMax = 50_000
	// waitSweepPause is the time between two looks at all awaited jobs.
	waitSweepPause = 200 * clock.Millisecond
)

// waits has the queries of the kind QueryJobEnd. An op that names a delivery
// has its job looked at in the same turn. A sweep finds all other ends: a
// cancel, a purge, a deletion, the loss of the lead. So no path of Apply has to
// know of waits.
//
// A query without jobs waits for the next message of its topic. That topic is
// treated as a job which a publish names, and which is over when it has grown.
//
// Invariant: each job of byKey is once in all. It leaves both when the sweep
// finds that no query waits for it.
type waits struct {
	node    Host
	byKey   map[jobKey]*awaited
	byQuery map[uint64]*wait
	all     container.FIFO[*awaited]
	named   container.FIFO[*awaited] // by an op, and not looked at since
	// changed has the waits that are new or cancelled. Each may name a thousand
	// jobs, so linking and unlinking it takes the budget of a turn.
	changed container.FIFO[*wait]
	ids     int // of all waits

	unswept int // the first jobs of all that the sweep has yet to look at
	sweepAt clock.Instant
}

// jobKey names a job as an op does, or else a topic.
type jobKey struct {
	isTopic bool
	topic   op.TopicID

	group     op.GroupID
	partition op.PartitionID
	sequence  op.Sequence
	until     earlyEnd
}

// earlyEnd is what ends a wait before the end of its job.
type earlyEnd struct {
	status   string // a key that has a value, or ""
	question bool   // any that is open
}

// awaited is a job, and the waits for it.
type awaited struct {
	jobKey
	tag     wire.JobTag
	length  uint64 // of a topic, as its oldest wait knows it
	waits   []*wait
	isNamed bool
}

// wait is a query that is answered when the first of its jobs is over.
type wait struct {
	query uint64
	until earlyEnd
	group op.GroupID
	tag   wire.JobTag
	ids   []wire.JobID // nil once it has ended
	jobs  []*awaited   // those that it is linked to

	topic  jobKey // awaited in place of jobs, if it has isTopic
	length uint64 // of that topic, as the caller knows it
}

func newWaits(node Host) waits {
	return waits{node: node, byKey: map[jobKey]*awaited{}, byQuery: map[uint64]*wait{}}
}

func (ws *waits) serves() bool { return ws.node.Phase() == host.Serving && !ws.node.Stopping() }

// add keeps a query, or answers it.
func (ws *waits) add(q *inspect.Query) {
	a := inspect.Answer{ID: q.ID}
	switch {
	case !ws.serves():
	case !q.Permitted(ws.node.View()):
		a.Refuse(wire.CodeNotPermitted, "")
	case len(ws.byQuery) >= WaitsMax:
		a.Refuse(wire.CodeBackpressure, "10000 requests are waiting for the end of a job: try again, or look the job up without wait")
	case q.Jobs == nil:
		if ws.addForTopic(q) {
			return
		}
	case ws.ids+len(q.Jobs.IDs) > AwaitedMax || ws.all.Len() >= 2*AwaitedMax:
		a.Refuse(wire.CodeBackpressure, "50000 jobs are awaited: try again, or look the job up without wait")
	default:
		if g, ok := ws.node.Inspector().FindJobs(q, a.Refuse); ok {
			w := &wait{query: q.ID, group: g.ID, tag: g.Tag, ids: q.Jobs.IDs, until: earlyEnd{q.Jobs.StatusKey, q.Jobs.UntilAsked}}
			ws.byQuery[q.ID] = w
			ws.ids += len(w.ids)
			ws.changed.Push(w)
			return
		}
	}
	ws.node.Answer(a)
}

// addForTopic keeps a query for the messages at q.From. It reports false if
// there is no such topic.
func (ws *waits) addForTopic(q *inspect.Query) bool {
	t, ok := ws.node.View().TopicByName([]byte(q.Topic))
	if !ok {
		return false
	}
	w := &wait{query: q.ID, topic: jobKey{isTopic: true, topic: t.ID}}
	for _, next := range q.From {
		w.length += max(next, 1) - 1
	}
	ws.byQuery[q.ID] = w
	ws.changed.Push(w)
	return true
}

// link adds a wait to its jobs. It reports false if one of them is over.
func (ws *waits) link(w *wait) bool {
	if w.topic.isTopic {
		if ws.hasChanged(w.topic.topic, w.length) {
			return false
		}
		// A newer length would hide from the older waits that the topic has
		// grown.
		if j := ws.join(w, w.topic); len(j.waits) == 1 {
			j.length = w.length
		}
	}
	for _, id := range w.ids {
		ws.node.Work().Visit(1)
		key := jobKey{group: w.group, partition: op.PartitionID(id.Partition), sequence: op.Sequence(id.Sequence), until: w.until}
		if ws.isOver(key, w.tag) {
			return false
		}
		ws.join(w, key).tag = w.tag
	}
	return true
}

// join adds a wait to one job or topic.
func (ws *waits) join(w *wait, key jobKey) *awaited {
	j := ws.byKey[key]
	if j == nil {
		j = &awaited{jobKey: key}
		ws.byKey[key] = j
		ws.all.Push(j)
	}
	j.waits = append(j.waits, w)
	w.jobs = append(w.jobs, j)
	return j
}

// isDue reports whether the waits for a job or a topic are to be answered.
func (ws *waits) isDue(j *awaited) bool {
	if j.isTopic {
		return ws.hasChanged(j.topic, j.length)
	}
	return ws.isOver(j.jobKey, j.tag)
}

// hasChanged reports whether there is no reason to wait for a topic any longer.
// The length of a topic is the sum of its partitions' last sequences.
func (ws *waits) hasChanged(id op.TopicID, length uint64) bool {
	view := ws.node.View()
	t, ok := view.Topic(id)
	if !ws.serves() || !ok {
		return true
	}
	ws.node.Work().Visit(int(t.Partitions))
	var current uint64
	for p := range t.Partitions {
		current += uint64(view.LastSeq(id, op.PartitionID(p)))
	}
	return current != length
}

// isOver reports whether there is no reason to wait for a job any longer.
func (ws *waits) isOver(key jobKey, tag wire.JobTag) bool {
	view := ws.node.View()
	g, ok := view.Group(key.group)
	if !ws.serves() || !ok || !g.Shared || ws.node.Sessions().JobTag(g.Topic) != tag {
		return true
	}
	job, now := op.Origin{Group: key.group, Partition: key.partition, Sequence: key.sequence}, ws.node.Replica().LogTime(ws.node.Now())
	if key.until.status != "" && view.StatusRecord(job, key.until.status) != 0 {
		return true
	}
	j, ok := view.Job(key.group, key.partition, key.sequence, now)
	if key.until.question && !j.Cancelling && len(view.OpenQuestions(job, now)) > 0 {
		return true
	}
	return !ok || j.HasFinalEnd()
}

// cancel answers a query early. It reports whether the query was waiting here.
func (ws *waits) cancel(id uint64) bool {
	w := ws.byQuery[id]
	if w != nil {
		ws.answer(w)
		ws.changed.Push(w)
	}
	return w != nil
}

// answer answers a wait, unless that was done before.
func (ws *waits) answer(w *wait) {
	if ws.byQuery[w.query] == w {
		delete(ws.byQuery, w.query)
		ws.node.Answer(inspect.Answer{ID: w.query})
	}
}

// end answers a wait, and takes it from its jobs.
func (ws *waits) end(w *wait) {
	ws.answer(w)
	ws.node.Work().Visit(1 + len(w.jobs))
	for _, j := range w.jobs {
		last := len(j.waits) - 1
		j.waits[slices.Index(j.waits, w)] = j.waits[last]
		j.waits = slices.Delete(j.waits, last, last+1)
	}
	ws.ids -= len(w.ids)
	w.ids, w.jobs = nil, nil
}

// noteApplied has the job that an op names looked at, if it is awaited.
func (ws *waits) noteApplied(o *op.Op) {
	if len(ws.byKey) == 0 {
		return
	}
	key := jobKey{group: o.Group, partition: o.Partition, sequence: o.Sequence}
	if c := o.WorkflowChange(); c.Action == op.WorkflowStatus {
		key = jobKey{group: c.Job.Group, partition: c.Job.Partition, sequence: c.Job.Sequence, until: earlyEnd{status: string(c.Name)}}
	} else if c.Question {
		key = jobKey{group: c.Job.Group, partition: c.Job.Partition, sequence: c.Job.Sequence, until: earlyEnd{question: true}}
	}
	if o.Kind == op.KindPublish {
		key = jobKey{isTopic: true, topic: o.Topic}
	}
	if j := ws.byKey[key]; j != nil && !j.isNamed {
		j.isNamed = true
		ws.named.Push(j)
	}
}

func (ws *waits) deadline() clock.Instant {
	switch {
	case !ws.changed.Empty() || !ws.named.Empty() || ws.unswept > 0:
		return ws.node.Now()
	case ws.all.Empty():
		return clock.Never
	}
	return ws.sweepAt
}

// tick looks at the jobs that are due, as far as the turn's budget goes.
func (ws *waits) tick(now clock.Instant) {
	for !ws.named.Empty() && ws.visit(*ws.named.First()) {
		ws.named.Pop().isNamed = false
	}
	for meter := ws.node.Work(); !ws.changed.Empty() && !meter.Full(work.Queries); {
		meter.Step(work.Queries, "wait")
		w := ws.changed.Pop()
		if isCancelled := ws.byQuery[w.query] != w; isCancelled || !ws.link(w) {
			ws.end(w)
		}
	}
	if ws.unswept == 0 && now >= ws.sweepAt {
		ws.unswept, ws.sweepAt = ws.all.Len(), now.Add(waitSweepPause)
	}
	for ; ws.unswept > 0 && ws.visit(*ws.all.First()); ws.unswept-- {
		if j := ws.all.Pop(); len(j.waits) > 0 {
			ws.all.Push(j)
		} else {
			delete(ws.byKey, j.jobKey)
		}
	}
}

// visit answers the queries of a job if it is over. It reports false if the
// turn's budget has ended first.
func (ws *waits) visit(j *awaited) bool {
	meter := ws.node.Work()
	for !meter.Full(work.Queries) {
		meter.Step(work.Queries, "wait")
		meter.Visit(1)
		if len(j.waits) == 0 || !ws.isDue(j) {
			return true
		}
		ws.end(j.waits[0])
	}
	return false
}
