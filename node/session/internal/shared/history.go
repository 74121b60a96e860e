package shared

// This file puts into ops what the history of jobs needs, and only the leader
// knows (history.md).

import (
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/history"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

const (
	// repeatAfterMillis is the age from which on a start repeats its job's
	// content. So a run outlasts its arguments by little more than that.
	repeatAfterMillis = 10 * 60 * 1000
	// startsBytesMax is the size of notes at which a Deal ends.
	startsBytesMax = 256 << 10
)

// noteStart describes the lease that was added last.
func (d *dispatch) noteStart(r *receive, s *scan, rec *format.Record) {
	if !d.keepsHistory {
		return
	}
	gs, job := d.gs, machine.JobPlace{Partition: s.part, Sequence: rec.Sequence}
	wall := int64(gs.host.Wall())
	waited := wall - gs.firstDue(d.state.Topic, s.part, rec)
	if earlier, _ := s.view.Delivery(job.Sequence); earlier.Attempts > 0 {
		waited = int64(d.now) - int64(earlier.Due)
	}
	start := history.Start{Task: joboption.Task.In(rec.Headers), Waited: uint64(max(0, waited))}
	if !gs.view.HistoryHasJob(d.state.Topic, job, rec.Timestamp, uint64(max(0, wall-repeatAfterMillis))) {
		start.HasJob = true
		start.Job = history.Job{Published: rec.Timestamp, Priority: rec.Priority, Key: rec.Key}
		start.Job.SetContent(rec.Headers, rec.Value)
	}
	d.addStart(r, start)
}

// notePendingStart is noteStart for the job of a pending publish.
func (d *dispatch) notePendingStart(r *receive, s *scan, publish *proposal) {
	if !d.keepsHistory {
		return
	}
	last, tasksDiffer := s.view.Last, false
	for p := range d.gs.pendingOps() {
		if p.kind == op.KindPublish && p.topic == publish.topic && p.place.Partition == s.part {
			last++
			tasksDiffer = tasksDiffer || string(p.task) != string(publish.task)
		}
	}
	start := history.Start{Task: publish.task}
	if tasksDiffer {
		start.IfLast = uint64(last)
	}
	d.addStart(r, start)
}

func (d *dispatch) addStart(r *receive, start history.Start) {
	start.Step = uint64(d.batch.Steps() - 1)
	start.Worker, start.Version = []byte(r.Worker), []byte(r.Version)
	d.batch.History = start.Append(d.batch.History)
	if len(d.batch.History) >= startsBytesMax {
		d.stepsMax = d.batch.Steps()
	}
}

// firstDue returns when a job could first have started, in Unix ms.
func (gs *Groups) firstDue(topic op.TopicID, part op.PartitionID, rec *format.Record) int64 {
	due := int64(rec.Timestamp)
	if at, wasDelayed := gs.view.CameDue(topic, part, rec.Sequence); wasDelayed {
		due = max(due, int64(gs.host.Wall())+at-int64(gs.host.LogTime()))
	}
	return due
}

// Report returns Op.History for an op that may end a delivery.
func (gs *Groups) Report(group op.GroupID, delivery op.DeliveryID, rejection []byte) []byte {
	if !gs.view.KeepsHistory(group) {
		return nil
	}
	report := history.Report{Error: rejection, Log: gs.Activity.Logs.Of(delivery)}.Append(nil)
	gs.work.Copy(len(report))
	return report
}
