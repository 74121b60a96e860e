package machine

// This file applies a change of keep_finished_ms, or of the history, to the
// workflows that have ended already. They may be millions, so sweeps walk the
// lanes of the queue. Since version 7.

import "github.com/mortarmq/mortarmq/node/op"

// endedNow returns the row of the agenda of ended workflows for one that ends
// now. Its index is that time, in the unit of sweepAt, or 0 below version 7.
func (m *Machine) endedNow() progress {
	if m.settings.Version < op.VersionSeventh {
		return progress{}
	}
	return progress{index: m.sweepTime(0)}
}

// changeOverrides changes the settings of g, or those of the topic whose
// default group it is. g may be nil.
func (m *Machine) changeOverrides(g *group, settings *op.Overrides, changed op.Overrides) {
	if !m.hasWorkflows(g) || m.settings.Version < op.VersionSeventh {
		*settings = changed
		return
	}
	before, beforeInHistory := m.keepFinished(g), m.keepInHistory(g)
	*settings = changed
	if m.keepFinished(g) == before && m.keepInHistory(g) == beforeInHistory {
		return
	}
	t := workflowsOf(m)
	m.work.Visit(int(g.partitions) / pairsPerVisit)
	for p := range op.PartitionID(g.partitions) {
		if id := t.laneOf(g, p); id != 0 {
			t.replans.Set(id.key(), sequenceRow{})
		}
	}
}

// replanNext takes one step of the walk over a lane.
func (m *Machine) replanNext() {
	t := workflowsOf(m)
	walk, _ := t.replans.Ceiling(keyValue{})
	id := laneID(walk.Key.Key)
	g, _ := m.partitionOfLane(id)
	w, ok := t.find(jobRef{id, t.workflows.nextJob(jobRef{id, walk.Value.seq})})
	if g == nil || !ok {
		t.replans.Delete(walk.Key)
		return
	}
	t.replans.Set(walk.Key, sequenceRow{w.id.seq + 1})
	if w.state == workflowInHistory {
		ended, _ := t.inHistory.Get(w.agendaKey())
		m.moveToHistory(&w, ended)
		return
	}
	if w.state != WorkflowEnded {
		return
	}

	keep := m.keepFinished(g)
	ended, _ := t.ended.Get(w.agendaKey())
	t.leaveAgenda(&w)
	if ended.index == 0 { // version 6 has not noted when it ended, so that may be just now
		w.sweepAt = min(w.sweepAt, m.sweepTime(keep))
	} else {
		w.sweepAt = ended.index + uint32((keep+999)/1000)
	}
	t.ended.Set(w.agendaKey(), ended)
	t.put(&w)
}
