package sim

// This file has the part of scheduleWatch that checks extra tries: an
// occurrence makes its schedule's failed job due, and that try is free.

import (
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/wire"
)

// failedRun is the last failure of a schedule's job.
type failedRun struct {
	job      op.Origin
	delivery op.DeliveryID
	failures uint16
	due      op.LogMillis // the end of its backoff, in log time plus downtime
	getsTry  bool         // the next occurrence must make the job due
	isExtra  bool         // an occurrence has done so before the end of the backoff
}

// followFailures follows an op that took effect, and is an occurrence or the
// end of a delivery.
func (sw *scheduleWatch) followFailures(v machine.View, o *op.Op) {
	g, _ := v.DefaultGroup(actor.ScheduledQueue)
	switch job := (op.Origin{Group: g.ID, Partition: o.Partition, Sequence: o.Sequence}); {
	case len(o.Schedule) > 0:
		if c := o.ScheduleChange(); c.Action == op.ScheduleFire && sw.failed[string(o.Name)] != nil {
			sw.checkExtraTry(v, &c, sw.failed[string(o.Name)])
		}
	case o.Group != g.ID:
	case o.Kind == op.KindNack && o.Reason == op.NackRetry && o.Flags&op.FlagDelay == 0:
		sw.noteFailure(v, job)
	default:
		delete(sw.failed, v.Names().Of(g.ID, job.Partition, job.Sequence))
	}
}

func (sw *scheduleWatch) noteFailure(v machine.View, job op.Origin) {
	_, _, now := v.Applied()
	name := v.Names().Of(job.Group, job.Partition, job.Sequence)
	d, _ := v.Delivery(job.Group, job.Partition, job.Sequence)
	if !wire.IsScheduleJobName(name) {
		return
	}
	run := &failedRun{job: job, delivery: d.Delivery, failures: d.Charges, due: d.Due + v.Delays().Downtime()}
	run.getsTry = d.Charges+1 < v.MaxAttempts(job.Group, job.Partition, job.Sequence)
	switch last := sw.failed[name]; {
	case last == nil || last.job != job:
	case last.delivery == d.Delivery:
		return // the worker has repeated its NACK, perhaps after an occurrence
	case !last.isExtra && run.failures != last.failures+1:
		sw.w.Fail(PropertyAttempts, "%v has %d failed attempts after one more than %d", job, run.failures, last.failures)
	case last.isExtra && run.failures != last.failures:
		sw.w.Fail(PropertyAttempts, "the extra try of %v has cost an attempt", job)
	case last.isExtra && run.due != last.due && max(run.due, last.due) > now+v.Delays().Downtime()+1:
		sw.w.Fail(PropertyBackoff, "the extra try of %v has moved the end of its backoff from %d to %d", job, last.due, run.due)
	case last.isExtra:
		sw.w.Coverage.Reach("sim.extra_try_failed")
	}
	if sw.failed == nil {
		sw.failed = map[string]*failedRun{}
	}
	sw.failed[name] = run
}

func (sw *scheduleWatch) checkExtraTry(v machine.View, c *op.ScheduleChange, run *failedRun) {
	_, _, now := v.Applied()
	d, _ := v.Delivery(run.job.Group, run.job.Partition, run.job.Sequence)
	if d.Delivery != run.delivery || d.State != machine.DeliveryWaiting || run.isExtra || run.due <= now+v.Delays().Downtime() {
		return
	}
	if run.isExtra = d.Due <= now; run.isExtra != run.getsTry {
		sw.fail(c, "its job has failed %d times, and gets an extra try: %t", run.failures, run.isExtra)
	}
}
