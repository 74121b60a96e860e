package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// lookupWatch asks what an operator asks about jobs: for one by its id or its
// name, and for lists. It judges an answer only if no op was about the group
// since the question, because only then is there a single right one.
type lookupWatch struct {
	blindCheck
	w    *world
	open map[uint64]*lookup // by the id of the query
}

// lookup is a question about the jobs of a group.
type lookup struct {
	inspect.Query
	group   *queueGroup
	changes int // of the group, when it was asked

	// Of a list:
	selected map[wire.JobID]bool // what it would have had when it was asked
	listed   map[wire.JobID]bool // on its pages so far
}

// lookupPermille of the samples ask.
const lookupPermille = 400

func (lw *lookupWatch) ask(n *simNode) {
	w, r := lw.w, prng.New(uint64(lw.w.Now))
	if len(w.queues.models) == 0 || w.Quiesced || !r.Bool(lookupPermille) {
		return
	}
	m := w.queues.models[r.Intn(len(w.queues.models))]
	g := m.group
	if len(m.jobs) == 0 || m.inFourth() || !m.looksUp && !w.audit.on || !lw.isCurrent(n, g) {
		return
	}

	v, i := n.process.Machine().View(), r.Intn(len(m.jobs))
	l := &lookup{Query: inspect.Query{Kind: inspect.QueryJob, Topic: g.topic.Name, Group: g.name, Jobs: &inspect.JobQuery{}}, group: g, changes: g.changes}
	switch {
	case r.Bool(400):
		l.Kind, l.Max, l.Jobs.Brief = inspect.QueryJobs, []int{2, 1000}[r.Intn(2)], r.Bool(700)
		_, _, now := v.Applied()
		meter := *v.Work()
		if j, _ := v.Job(g.id, m.partition, op.Sequence(i+1), now); j.State != wire.JobDone && j.State != wire.JobForgotten && r.Bool(800) {
			l.Jobs.State = j.Reported()
		}
		if r.Bool(200) {
			l.Jobs.Key = []byte(m.message(i).key)
		}
		l.selected, l.listed = l.selection(v, now), map[wire.JobID]bool{}
		*v.Work() = meter // this is not the node's work
	case m.jobs[i].name != "" && r.Bool(500):
		l.Jobs.Name = m.jobs[i].name
	default:
		l.Jobs.IDs = []wire.JobID{m.idOf(v, i)}
	}
	lw.send(n, l)
}

func (lw *lookupWatch) send(n *simNode, l *lookup) {
	lw.open[n.query(l.Query)] = l
	n.wantTurn()
}

// isCurrent reports whether the model of a group has a node's state.
func (lw *lookupWatch) isCurrent(n *simNode, g *queueGroup) bool {
	return n == lw.w.leader && lw.w.queues.sharedGroup(n, g.topic.Name, g.name) == g
}

func (lw *lookupWatch) answered(n *simNode, a *inspect.Answer) {
	l := lw.open[a.ID]
	delete(lw.open, a.ID)
	if l == nil || l.changes != l.group.changes || !lw.isCurrent(n, l.group) {
		return
	}
	v := n.process.Machine().View()
	meter := *v.Work()
	switch {
	case l.Jobs.Name != "" && (a.Code == wire.CodeOK || a.Code == wire.CodeUnknownJob):
		lw.checkNamed(l, a.Jobs)
	case a.Code != wire.CodeOK:
	case l.Kind == inspect.QueryJobs:
		lw.checkPage(n, l, a)
	default:
		l.group.models[a.Jobs[0].ID.Partition].checkJob(v, &a.Jobs[0])
	}
	*v.Work() = meter // this is not the node's work
}

// checkNamed checks the jobs of a name, of which the newer published one comes
// first.
func (lw *lookupWatch) checkNamed(l *lookup, got []inspect.JobInfo) {
	want := l.group.jobsNamed(l.Jobs.Name)
	newest, published := l.group.unstarted(l.Jobs.Name)
	agrees := len(got) == len(want)
	for k := 0; agrees && k < len(got); k++ {
		agrees = slices.ContainsFunc(want, func(s jobStart) bool {
			isJob := uint16(s.model.partition) == got[k].ID.Partition && uint64(s.i+1) == got[k].ID.Sequence
			return isJob && (k > 0 || !published || s == newest)
		})
	}
	if !agrees {
		lw.w.Note(PropertyLookup, "%s: a lookup of the name %q has %+v, and the model has %v", l.Topic, l.Jobs.Name, got, want)
	}
}

// selection returns the jobs that a list must have at a log time, by the lookup
// of each.
func (l *lookup) selection(v machine.View, now op.LogMillis) map[wire.JobID]bool {
	selected := map[wire.JobID]bool{}
	for _, m := range l.group.models {
		for i := range m.jobs {
			j, _ := v.Job(l.group.id, m.partition, op.Sequence(i+1), now)
			isPast := j.State == wire.JobDead && j.HasEndTime && !j.LetterLive
			if l.Jobs.State.Selects(j.Reported()) && !isPast && (len(l.Jobs.Key) == 0 || string(l.Jobs.Key) == m.message(i).key) {
				selected[m.idOf(v, i)] = true
			}
		}
	}
	return selected
}

// checkPage checks a page of a list, and asks for the next. A job whose state
// time has changed meanwhile may be listed or not.
func (lw *lookupWatch) checkPage(n *simNode, l *lookup, a *inspect.Answer) {
	for _, j := range a.Jobs {
		m, i := l.group.models[j.ID.Partition], int(j.ID.Sequence)-1
		if l.listed[j.ID] || !l.Jobs.State.Selects(j.Reported()) || len(l.Jobs.Key) > 0 && string(l.Jobs.Key) != m.message(i).key {
			m.fail(PropertyLookup, i, "it is %v, and listed twice or wrongly among the %v jobs with the key %q", j.State, l.Jobs.State, l.Jobs.Key)
		}
		l.listed[j.ID] = true
	}
	if !a.Done {
		next := *l.Jobs
		next.From, l.Jobs = a.NextJobs, &next
		lw.send(n, l)
		return
	}

	lw.w.Coverage.Reach("sim.jobs_listed")
	v := n.process.Machine().View()
	still := l.selection(v, n.late.leaderTime(v)+op.LogMillis(lateMax.Millis()))
	for _, m := range l.group.models {
		for i := range m.jobs {
			// A cancelled job may have lost its record, and so its key.
			hasKey := len(l.Jobs.Key) == 0 || m.jobs[i].state != jobSettled
			if id := m.idOf(v, i); l.selected[id] && still[id] && hasKey && !l.listed[id] {
				m.fail(PropertyLookup, i, "it is missing among the %v jobs with the key %q", l.Jobs.State, l.Jobs.Key)
			}
		}
	}
}
