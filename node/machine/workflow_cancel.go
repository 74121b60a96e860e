package machine

// This file cancels a workflow and its tree (workflows.md, "Cancels").

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// cancelsWholeTrees reports whether the log has the rules of version 7. Under
// version 6 a cancel reaches only living children, and dead ones with steps.
func (m *Machine) cancelsWholeTrees() bool { return m.settings.Version >= op.VersionSeventh }

// jobToCancel returns the job that a Cancel means. The leader names the current
// job of a workflow, but a redrive may have come in between.
func (m *Machine) jobToCancel(g *group, p op.PartitionID, seq op.Sequence) op.Sequence {
	if !m.cancelsWholeTrees() {
		return seq
	}
	if w, ok := m.workflowOfAnyJob(g, p, seq); ok && workflowsOf(m).hasBegun(&w) {
		return w.current
	}
	return seq
}

// cancelDeadWorkflow cancels a dead job if it has begun a step, and reports
// whether it has.
func (m *Machine) cancelDeadWorkflow(g *group, p op.PartitionID, seq op.Sequence) bool {
	t := workflowsOf(m)
	switch w, ok := t.find(jobRef{t.laneOf(g, p), seq}); {
	case !ok || w.current != seq || !t.hasBegun(&w):
		return false
	case w.state == WorkflowDead:
		m.cancelDead(g, p, seq)
	case w.state == WorkflowLiving && m.cancelsWholeTrees(): // its dead letter is not written yet
		m.cancel(g, p, seq, causeOf(wire.JobReasonCancelled))
	default:
		return false
	}
	return true
}

// cancelDead turns the end of a dead job into a cancel. Its dead letter would
// start it again, so that goes too.
func (m *Machine) cancelDead(g *group, p op.PartitionID, seq op.Sequence) {
	if kind, r, found := g.ends(p).find(seq); found && kind == endDead {
		letter := g.ends(p).letter(seq)
		if !g.ends(p).isCancelledDead(seq) {
			m.hookCancel(g, p, seq, wire.JobReasonCancelled, letter)
		}
		m.discardLetter(letter)
		historyOf(m).recorder.recordEnd(g, p, endCancelled, seq, seq, wire.JobReasonCancelled)
		m.changeEnds(g, p, func(e *ends) { e.remove(endDead, r) })
		if m.cancelsWholeTrees() && m.isLive(letter) {
			// Purged letters are too scattered, or a worker has this one. Only
			// a dead job names its letter, and is known while that is live.
			m.recordEnd(g, p, endDead, seq, seq, causeOf(wire.JobReasonCancelled))
			g.ends(p).setLetter(seq, letter)
		} else {
			m.recordEnd(g, p, endCancelled, seq, seq, causeOf(wire.JobReasonCancelled))
		}
	}
	t := workflowsOf(m)
	if w, ok := t.find(jobRef{t.laneOf(g, p), seq}); ok && w.state == WorkflowDead {
		m.endWorkflow(&w, wire.JobCancelled)
	}
}

// discardLetter purges a dead letter, or cancels it in a named queue.
func (m *Machine) discardLetter(l Letter) {
	switch t, _ := m.topics.find(l.Topic); {
	case !m.isLive(l):
	case l.Topic.IsTwin():
		m.purgeSelected(&op.Op{Cause: op.CauseSelected, Topic: l.Topic, Partition: l.Partition, Sequence: l.Sequence}, &Result{})
	case m.defaultGroup(t) != nil:
		m.cancelAffected(m.defaultGroup(t), l.Partition, l.Sequence, wire.JobReasonCancelled)
	}
}

// cancelAffected cancels an unsettled job that the op does not name.
func (m *Machine) cancelAffected(g *group, p op.PartitionID, seq op.Sequence, why wire.JobReason) {
	m.cancel(g, p, seq, causeOf(why))
	job := AffectedJob{op.Origin{Group: g.id, Partition: p, Sequence: seq}, EffectMarked}
	if m.View().Settled(g.id, p, seq) {
		job.Effect = EffectCancelled
	}
	workflowsOf(m).affected = append(workflowsOf(m).affected, job)
}

// cancelNextChild takes the cancel of a workflow one child further. The end of
// that child puts its own children on the agenda.
func (m *Machine) cancelNextChild(w *workflow, from progress) {
	t := workflowsOf(m)
	r, ok := t.children.Ceiling(childRef{stepRef{w.id, from.step}, from.index}.key())
	as, c := refOf(r.Key), r.Value
	if !ok || as.jobRef != w.id {
		if t.hookAwaitsChildren(w) {
			m.setWorkflowState(w, workflowStopping)
		} else {
			m.setWorkflowState(w, WorkflowEnded)
		}
		return
	}
	t.urgent.Set(w.agendaKey(), progress{as.index + 1, as.step})

	switch g, p := m.partitionOfLane(c.lane); {
	case g == nil:
	case m.cancelsWholeTrees():
		m.cancelMember(g, p, c.job())
	case c.state == childLiving:
		m.cancelAffected(g, p, c.seq, wire.JobReasonCancelled)
	case c.state == wire.JobDead && m.cancelDeadWorkflow(g, p, c.seq):
		m.noteAffected(c.job(), EffectCancelled)
	}
}

// hookAwaitsChildren reports whether the hook of a workflow, or of one above
// it, waits until the workflow's children have stopped.
func (t *workflowTable) hookAwaitsChildren(w *workflow) bool {
	awaits := func(w *workflow) bool {
		h, ok := t.hooks.rows.Get(HookID{w.job(), wire.JobCancelled}.key())
		return ok && h.phase == HookAwaitsChildren
	}
	for above := range t.ancestors(w.id) {
		if awaits(&above) {
			return true
		}
	}
	return awaits(w)
}

// watchNextChild takes such a workflow past one child that has stopped with its
// tree. At any other it looks again in the next second.
func (m *Machine) watchNextChild(w *workflow, from progress) {
	t := workflowsOf(m)
	r, ok := t.children.Ceiling(childRef{stepRef{w.id, from.step}, from.index}.key())
	as := refOf(r.Key)
	if !ok || as.jobRef != w.id {
		m.setWorkflowState(w, WorkflowEnded)
		id := HookID{w.job(), wire.JobCancelled}
		if h, ok := t.hooks.rows.Get(id.key()); ok && h.phase == HookAwaitsChildren {
			h.phase = HookDue
			t.putHook(id, h)
		}
		return
	}
	// cancelMember has given each running child a row.
	member, ok := t.find(r.Value.job())
	if ok && (member.state == WorkflowLiving || member.state == WorkflowCancelling || member.state == workflowStopping) {
		t.leaveAgenda(w)
		w.sweepAt = m.sweepTime(0)
		t.put(w)
	} else {
		from = progress{as.index + 1, as.step}
	}
	t.stopping.Set(w.agendaKey(), from)
}

// cancelMember cancels a child in any state, or the job that retries have made
// of it.
func (m *Machine) cancelMember(g *group, p op.PartitionID, job jobRef) {
	t := workflowsOf(m)
	switch w := t.findOrNew(job); {
	case !m.View().Settled(g.id, p, w.current):
		m.cancelAffected(g, p, w.current, wire.JobReasonCancelled)
		if !m.View().Settled(g.id, p, w.current) {
			// It runs, and may still end as done and leave children behind.
			t.put(&w)
			t.addFlag(&w, flagInCancelledTree)
			// The hook of a later cancel from above must wait for it too.
			if w.depth > 1 {
				m.work.Visit(int(w.depth))
				t.flagAncestors(&w)
			}
		}
	case w.state == WorkflowDead || m.endedJob(g, p, w.current, m.delayTime()).LetterLive:
		m.cancelDead(g, p, w.current)
		m.noteAffected(w.job(), EffectCancelled)
	case (w.state == WorkflowEnded || w.state == workflowKept) && w.children > 0:
		m.setWorkflowState(&w, WorkflowCancelling)
	}
}

// stopsRedrive reports whether a Redrive or a Move would start a member of a
// cancelled tree. It then cancels that job, without waiting for the sweep.
func (m *Machine) stopsRedrive(o *op.Op) bool {
	g, _ := m.findOrigin(o)
	if g == nil || !m.cancelsWholeTrees() {
		return false
	}
	t, p := workflowsOf(m), o.Origin.Partition
	job := jobRef{t.laneOf(g, p), o.Origin.Sequence}
	cancelled := g.ends(p).isCancelledDead(job.seq)
	for w := range t.ancestors(job) {
		m.work.Visit(1)
		cancelled = cancelled || m.isCancelled(&w)
	}
	if cancelled {
		m.cancelDead(g, p, job.seq)
	}
	return cancelled
}

// isCancelled reports whether a cancel has reached a workflow, even if its
// worker has not stopped yet.
func (m *Machine) isCancelled(w *workflow) bool {
	if w.state == WorkflowCancelling {
		return true
	}
	g, p := m.partitionOfLane(w.id.lane)
	if g == nil { // as in sweepLane
		return w.canGoOn()
	}
	job, _ := m.View().Job(g.id, p, w.current, m.logTime)
	return job.State == wire.JobCancelled || job.Cancelling
}

// flagUnfinished follows an end of a workflow that leaves its children alone.
// If some are not done, a later cancel from above needs the rows that lead to
// them.
func (m *Machine) flagUnfinished(w *workflow) {
	t := workflowsOf(m)
	if w.children == 0 || w.depth == 0 || !m.cancelsWholeTrees() {
		return
	}
	m.work.Visit(int(w.depth) + int(w.steps)/entriesPerVisit)
	done := uint32(0)
	for key, set := range t.sets.From(w.id.key()) {
		if refOf(key).jobRef != w.id {
			break
		}
		done += set.done
	}
	if done == w.children {
		return
	}
	t.addFlag(w, flagUnfinishedBelow)
	t.flagAncestors(w)
}

// flagAncestors keeps the rows that lead to a workflow.
func (t *workflowTable) flagAncestors(w *workflow) {
	for above := range t.ancestors(w.id) {
		t.addFlag(&above, flagUnfinishedBelow)
	}
}

// isNeededForCancel reports whether an ended workflow lies between one that can
// be cancelled and a job which that cancel must reach.
func (t *workflowTable) isNeededForCancel(w *workflow) bool {
	if !t.hasFlag(w, flagUnfinishedBelow) {
		return false
	}
	for above := range t.ancestors(w.id) {
		if above.canGoOn() {
			return true
		}
	}
	return false
}
