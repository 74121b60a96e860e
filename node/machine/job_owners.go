package machine

// This file makes message ids, job names and schedules belong to a task
// (jobs.md, "Ids and names of tasks"). Since format version 12. An id or a name
// from before has no owner, and so counts for every task.

import (
	"bytes"
	"slices"

	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

const (
	textNameOfOtherTask = "the name belongs to another task, whose job has not ended: the tasks of a queue share its names, " +
		"so put the task into the name, or list the other task in shared_with or former_names"
	// TextScheduleOfOtherTask rejects a schedule whose name is taken.
	TextScheduleOfOtherTask = "the schedule with this name belongs to another task: the tasks of a queue share the names of its schedules, " +
		"so put the task into the name, delete that schedule, or list the other task in shared_with or former_names"
)

// celeryHook begins the option on_cancel of every Celery task.
var celeryHook = []byte("celery.revoked?")

func (m *Machine) ownerIn(headers []byte) joboption.Owner {
	// The transport for Celery names each job by Celery's task id, which a task
	// passes on when it replaces itself with another one.
	if m.settings.Version < feature.TaskIdentity || bytes.HasPrefix(joboption.OnCancel.In(headers), celeryHook) {
		return joboption.Owner{}
	}
	return joboption.OwnerIn(headers)
}

// rememberID stores the message id of the Publish o for its task, so that a
// repeat is answered with the record a.
//
// It also offers the id to each task in shared_with, which may not list this
// one. An offer has the complement of that task's hash, so two tasks that list
// the same third one do not find each other's ids.
func (m *Machine) rememberID(o *op.Op, a *Append) {
	owner := m.ownerIn(o.Headers)
	if o.WindowMillis == 0 { // a retry id is unique anyway
		owner = joboption.Owner{}
	}
	m.ids.remember(o.ID.OfTask(owner.Task), o, a, m.logTime)
	for _, task := range owner.Shared {
		m.ids.remember(o.ID.OfTask(^task), o, a, m.logTime)
	}
	m.work.Visit(len(owner.Shared))
}

// StoredFor returns the record that a publish with the message id and the given
// headers would repeat, at the log time now.
func (v DuplicateView) StoredFor(id op.MessageID, headers []byte, now op.LogMillis) (StoredView, bool) {
	if owner := v.m.ownerIn(headers); owner.Task != 0 {
		for _, task := range append([]uint64{owner.Task, ^owner.Task}, owner.Shared...) {
			if first, ok := v.Stored(id.OfTask(task), now); ok {
				return first, true
			}
		}
	}
	return v.Stored(id, now)
}

// noteOwner remembers the owner of the job that o has appended, if the job has
// a name. Apply cannot read it from the record later.
func (m *Machine) noteOwner(o *op.Op, a *Append) {
	owner := m.ownerIn(o.Headers)
	t, _ := m.topics.find(a.Topic)
	if g := m.defaultGroup(t); owner.Task != 0 && g != nil && g.names(a.Partition).next(a.Sequence) == a.Sequence {
		m.work.Visit(len(owner.Shared) / pairsPerVisit)
		m.changeNames(g, a.Partition, func(n *names) { n.changeOwner(a.Sequence, owner, (*pairSet).Add) })
	}
}

// changeOwner adds the owner of job seq to the sets, or removes it. change is
// pairSet.Add or pairSet.Remove.
func (n *names) changeOwner(seq op.Sequence, owner joboption.Owner, change func(*pairSet, keyValue)) {
	change(&n.sets[setTasks], keyValue{uint64(seq), owner.Task})
	for _, task := range owner.Shared {
		change(&n.sets[setSharers], keyValue{uint64(seq), task})
	}
}

func (n *names) ownerOf(seq op.Sequence) joboption.Owner {
	owner := joboption.Owner{Task: n.valueOf(setTasks, seq)}
	for x := range n.sets[setSharers].From(uint64(seq)) {
		if x.Key != uint64(seq) {
			break
		}
		owner.Shared = append(owner.Shared, x.Value)
	}
	return owner
}

// admitsOwner reports whether the Publish o may use its name, and otherwise
// rejects the op in res. A job that is cancelled or has expired does not keep
// another task from the name.
func (m *Machine) admitsOwner(g *group, o *op.Op, res *Result) bool {
	owner := m.ownerIn(o.Headers)
	isRival := func(job JobPlace) bool {
		return owner.Excludes(g.names(job.Partition).ownerOf(job.Sequence)) && m.isLiving(g, job, o.Timestamp)
	}
	if owner.Task != 0 && slices.ContainsFunc(m.jobsOfName(g, o.Name), isRival) {
		res.refuse(wire.CodeMutationNotPackable, textNameOfOtherTask)
		return false
	}
	return true
}

// isOfOtherTask reports whether the schedule old, which may be nil, must not be
// replaced by spec.
func (m *Machine) isOfOtherTask(old *Schedule, spec *op.ScheduleSpec) bool {
	return old != nil && m.ownerIn([]byte(old.Headers)).Excludes(m.ownerIn([]byte(spec.Headers)))
}
