package machine

// This file has what the ends remember since version 6: why a job has ended,
// and the name that a dead one had.

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// deadNameWordsMax bounds the names of all dead jobs: 32 MiB. It is apart from
// the limits of other names, so that dead letters never refuse a publish. Apply
// depends on it.
const deadNameWordsMax = 32 << 20 / wordSize

// endCause says why the jobs of a run have ended. Its top four bits are a
// wire.JobReason. For replaced jobs the partition of the new job follows, and
// then its distance from the old one. So jobs that replace each other in a row
// have one cause, and share a run.
type endCause uint64

const (
	reasonShift  = 60
	sequenceMask = 1<<sequenceBits - 1
)

func causeOf(reason wire.JobReason) endCause { return endCause(reason) << reasonShift }

func causeReplaced(old op.Sequence, by JobPlace) endCause {
	return causeOf(wire.JobReasonReplaced) | endCause(by.Partition)<<sequenceBits | endCause(by.Sequence-old)&sequenceMask
}

func causeOfDrop(o *op.Op) endCause {
	if o.Cause == op.CauseSelected {
		return causeOf(wire.JobReasonPurged)
	}
	return causeOf(wire.JobReasonRetention)
}

func (c endCause) reason() wire.JobReason { return wire.JobReason(c >> reasonShift) }

// replacement returns the job that has replaced old, if any.
func (c endCause) replacement(old op.Sequence) JobPlace {
	if c.reason() != wire.JobReasonReplaced {
		return JobPlace{}
	}
	place := c - causeOf(wire.JobReasonReplaced)
	return JobPlace{op.PartitionID(place >> sequenceBits), (old + op.Sequence(place)) & sequenceMask}
}

// keepsCauses reports whether the log remembers why the jobs of a group end.
func (m *Machine) keepsCauses(g *group) bool {
	return g.shared != nil && m.settings.Version >= op.VersionSixth
}

// causeOfDeath returns why an entry waits for its dead letter.
func (m *Machine) causeOfDeath(g *group, e *ledgerEntry) endCause {
	// The number of attempts may have been changed since.
	if ends := g.ends(e.partition); ends != nil && ends.cause(e.seq) != 0 {
		return ends.cause(e.seq)
	}
	switch {
	case !m.outOfAttempts(g, e):
		return causeOf(wire.JobReasonRejected)
	case e.marks&markExpired != 0:
		return causeOf(wire.JobReasonLeaseExpired)
	}
	return causeOf(wire.JobReasonFailed)
}

// death is what is remembered of a job from its last failure on.
type death struct {
	cause endCause
	name  []byte
}

// deathOf returns the death of an entry that waits for its dead letter, or that
// a DeadLetter rejects. Its name is in buf.
func (m *Machine) deathOf(g *group, e *ledgerEntry, buf *nameBuffer) death {
	if !m.keepsCauses(g) {
		return death{}
	}
	d := death{causeOf(wire.JobReasonRejected), g.names(e.partition).nameOf(e.seq, buf)}
	if e.state == DeliveryDead {
		d.cause = m.causeOfDeath(g, e)
	}
	if len(d.name) == 0 {
		d.name = g.ends(e.partition).deadName(e.seq, buf)
	}
	return d
}

// keepDeadName remembers the name of a dead job, if there is room. It does so
// without retry_keeps_name too: operators set that once they have dead jobs.
func (m *Machine) keepDeadName(g *group, job JobPlace, name []byte) {
	if len(name) > 0 && m.ends.nameWords+(len(name)+wordSize-1)/wordSize <= deadNameWordsMax {
		m.changeEnds(g, job.Partition, func(e *ends) { changeText(&e.sets[detailName], job.Sequence, name, (*pairSet).Add) })
	}
}
