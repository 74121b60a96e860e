package shared

// A worker that works ahead asks for more jobs than it has free slots, and
// holds them until a slot is free. This file decides which jobs it gets
// (queues.md, "Working ahead").

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// mayWorkAhead reports whether the worker of a receive may hold jobs at all.
func (gs *Groups) mayWorkAhead(r *receive) bool {
	return r.WorksAhead && !r.worker.isFailing() && gs.view.Settings().Version >= feature.JobIndex
}

// mayWait reports whether a job may wait in a worker for a slot.
func (gs *Groups) mayWait(id op.GroupID, job *machine.DeliveryView, attempts uint16, key []byte) bool {
	// The loss of the worker costs an attempt. That must not be the job's last,
	// nor its second in a row.
	isLastAttempt := attempts != 0 && job.Charges >= attempts-1
	if isLastAttempt || job.Suspect {
		return false
	}
	// A limit counts a job from its lease on, so it should start then.
	return !gs.view.IsLimited(id, key)
}

// mayWaitPlanned is mayWait before the lease. The state learns of a job's own
// attempts only with its first lease, so they are read from the record.
func (d *dispatch) mayWaitPlanned(s *scan, seq op.Sequence, rec *format.Record) bool {
	job, _ := s.view.Delivery(seq)
	known := d.gs.view.MaxAttempts(d.group.id, s.part, seq)
	attempts := joboption.RetriesIn(rec.Headers).Attempts(uint64(known))
	return d.gs.mayWait(d.group.id, &job, uint16(attempts), rec.Key)
}

// findTaker is hasTaker. Once every free slot has a job, it goes on with the
// receives that ask for jobs ahead.
func (d *dispatch) findTaker() bool {
	if d.hasTaker() {
		return true
	}
	if d.isAhead || d.group.waiting.Len() > 0 {
		return false
	}
	d.isAhead = true
	d.withRoom, d.withRoomAhead = d.withRoomAhead, d.withRoom
	return d.hasTaker()
}

// requeue gives a receive that has got a job another turn, if it takes more.
func (d *dispatch) requeue(r *receive) {
	switch {
	case len(r.jobs) < int(r.MaxMsgs):
		d.withRoom.Push(r)
	case len(r.jobs) >= r.jobsMax() || !d.gs.mayWorkAhead(r):
	case d.isAhead:
		d.withRoom.Push(r)
	default:
		d.withRoomAhead.Push(r)
	}
}
