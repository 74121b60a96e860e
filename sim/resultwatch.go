package sim

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// modelResult is the result of the ack that has settled a job.
type modelResult struct {
	value []byte
	at    uint64 // Unix ms, of its record
}

// noteResult follows an Ack that has counted. Its result must be the one that
// its client has given.
func (m *jobModel) noteResult(o *op.Op, res *machine.Result) {
	t, i, p, seq := m.group.topic, int(o.Sequence)-1, uint16(o.Partition), uint64(o.Sequence)
	isDropped := !o.HasResult && m.w.Coverage.Count("node.result_dropped") > 0 // a disk was full
	if o.HasResult != t.HasResult(p, seq) && !isDropped || o.HasResult && !t.IsResult(p, seq, o.Value) {
		m.fail(PropertyResult, i, "its ack is stored with another result than its client gave: %t, %d bytes", o.HasResult, len(o.Value))
	}
	if o.HasResult {
		m.jobs[i].result = &modelResult{slices.Clone(o.Value), res.Append.Timestamp}
	}
}

// resultWatch looks up jobs of the queues that have results, as a client does,
// and waits for some. It compares the answers with the model.
type resultWatch struct {
	blindCheck
	w    *world
	open map[uint64]*jobQuestion // by the id of the query
}

type jobQuestion struct {
	model  *jobModel
	index  int
	resets int // of the model, when it was asked
	waits  bool

	node        *simNode
	incarnation int
	endedAt     clock.Instant // on the patient clock: when its job was first seen settled, or 0
}

// waitLateMax is how long a wait may last beyond its job. It may first have had
// to wait 3 s for the read barrier.
const waitLateMax = 3*clock.Second + lateMax

// jobQuestions is how many jobs of each partition a sample asks about.
const jobQuestions = 3

func (rw *resultWatch) ask(n *simNode) {
	w, v := rw.w, n.process.Machine().View()
	rw.checkWaits(n)
	r := prng.New(uint64(w.Now))
	for _, m := range w.queues.models {
		t := m.group.topic
		if t.Int("results") == 0 || t.FirstVersion < op.VersionFifth || len(m.jobs) == 0 || w.QueuesLost {
			continue
		}
		for range jobQuestions {
			i := r.Intn(len(m.jobs))
			q := inspect.Query{Kind: inspect.QueryJob, Topic: t.Name, Group: m.group.name, Jobs: &inspect.JobQuery{IDs: []wire.JobID{m.idOf(v, i)}, Result: true}}
			if m.jobs[i].state != jobSettled {
				q.Kind = inspect.QueryJobEnd
			}
			rw.open[n.query(q)] = &jobQuestion{model: m, index: i, resets: m.resets, waits: q.Kind == inspect.QueryJobEnd, node: n, incarnation: n.incarnation}
		}
		n.wantTurn()
	}
}

// checkWaits finds a wait that outlasts its job.
func (rw *resultWatch) checkWaits(n *simNode) {
	late := uint64(0)
	for id, q := range rw.open { // order-free: a maximum, and each on its own
		switch {
		case q.incarnation != q.node.incarnation || q.resets != q.model.resets || rw.w.QueuesLost:
			delete(rw.open, id)
		case q.node != n || !q.waits || q.model.jobs[q.index].state != jobSettled:
		case q.endedAt == 0:
			q.endedAt = n.late.patient
		case n.late.patient.Sub(q.endedAt) > waitLateMax:
			late = max(late, id)
		}
	}
	if q := rw.open[late]; q != nil {
		q.model.fail(PropertyResult, q.index, "it has ended long ago, and the wait for it goes on")
	}
}

func (rw *resultWatch) answered(n *simNode, a *inspect.Answer) {
	q, ok := rw.open[a.ID]
	delete(rw.open, a.ID)
	if !ok || a.Code != wire.CodeOK || rw.w.QueuesLost || q.resets != q.model.resets {
		return
	}
	m, j := q.model, &q.model.jobs[q.index]
	switch {
	case q.waits && j.state == jobSettled:
		rw.w.Coverage.Reach("sim.job_awaited")
	case q.waits && n.process.Accepts() && !n.process.Stopping():
		m.fail(PropertyResult, q.index, "the wait for it ends while it is %v", j.state)
	case q.waits:
	case a.Jobs[0].HasResult:
		rw.w.Coverage.Reach("sim.result_read")
		if j.result == nil || !bytes.Equal(a.Jobs[0].Result, j.result.value) {
			m.fail(PropertyResult, q.index, "a lookup has a result of %d bytes that is not that of its ack", len(a.Jobs[0].Result))
		}
	case a.Jobs[0].State == wire.JobDone && j.result != nil:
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
	keep := uint64(n.process.Machine().View().KeepFinished(g.id))
	stepped := slices.ContainsFunc(rw.w.Plan.Events, func(e plan.Event) bool { return e.Kind.Name == "wall_step" })
	return slices.ContainsFunc(rw.w.nodes, func(n *simNode) bool { return r.at+keep <= uint64(n.clock.Read().Wall) }) ||
		rw.w.Waived(PropertyResult, "a result is kept for its time", waiver.When(stepped, "a wall clock has stepped"))
}
