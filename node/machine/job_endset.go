package machine

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// ends remembers how the jobs of one partition of a shared group have ended
// (jobs.md). Nearly all are acknowledged, so it keeps only the exceptions: a
// settled job above the watermark that is in no set is done. Since version 5.
//
// It is made before the first change of its cursor, with the watermark just
// below the cursor's next. So what was settled before an upgrade, or skipped by
// a new group, is forgotten without further work. It is a part of its cursor in
// a checkpoint: saveCursor comes before a change.
//
// Invariants (M17):
//
//  1. The runs of all kinds are disjoint, and their jobs are settled.
//  2. A run of endDead or endBuried is one job. Only such jobs have details,
//     except that any run may have a cause, and that a job which waits for its
//     dead letter has its cause and name already.
//  3. The ranges of ahead lie above the cursor's next and do not touch.
//     aheadCount is the number of their jobs.
type ends struct {
	sets       [endSets]pairSet
	watermark  op.Sequence
	aheadCount uint64
	cancelled  uint64 // jobs that were cancelled, ever
	tooLate    uint64 // of them, those that had expired

	// toSkip counts the sequences above the cursor that are in a gap and in no
	// range of ahead. A Trim does not change that. It is valid while there is
	// such a range, and is not stored.
	toSkip uint64

	// rising is where the watermark will go, or 0. Acks up to it are exceptions
	// already, so that it passes no job that has just ended. It may grow until
	// risingFrom, and takes effect keep_finished_ms after that.
	rising     op.Sequence
	risingFrom delayTime

	// The sweep goes on at this time, with the runs of this kind that end at
	// this sequence or above (job_endtable.go).
	sweepAt   delayTime
	sweepKind endSet
	sweepFrom op.Sequence
}

// endSet names a set of ends. Its number is in the tags of checkpoints.
type endSet uint8

// The first sets are the kinds of ends, and have runs (endRun.pair). The
// details have a pair for a job: its sequence, and what their comments say.
const (
	endCancelled endSet = iota
	endDead             // its dead letter was not redriven
	endBuried           // dead, and its dead letter was redriven or never written
	endDone             // below the watermark, or with causeResultDropped
	endSkipped          // the record was meant for another group

	detailLetter      // the sequence of its dead letter, and above that its topic
	detailLetterTopic // the partition of its dead letter, and above that the topic's serial
	detailSuccessor   // the sequence that a redrive has given it

	// setAhead has last and first of ranges that were settled before the cursor
	// came to them. moveTo passes them.
	setAhead

	// These have the chains of results (job_results.go): a block of jobs and
	// its newest record, and the same pairs the other way round.
	setResults
	setResultsByAge

	// These are of version 6.
	detailCause // the endCause of the run that ends with the job
	detailName  // as setTexts, of a dead job that was not redriven

	endSets
	endKinds = detailLetter
)

// endRun is consecutive jobs that have ended alike, at about one time.
type endRun struct {
	first, last op.Sequence
	at          delayTime // of the job that ended last
}

const (
	// runLengthBits leaves 44 bits of a pair's value for the time.
	runLengthBits = 20
	runLengthMax  = 1 << runLengthBits
	// Ends join a run if they fall into the same period of this length.
	runPeriodMillis = 1000
	// sequenceBits is how many bits a sequence has where it shares a value.
	sequenceBits = 48
)

func (r endRun) pair() keyValue {
	return keyValue{uint64(r.last), uint64(r.at)<<runLengthBits | uint64(r.last-r.first)}
}

func endRunOf(p keyValue) endRun {
	return endRun{op.Sequence(p.Key - p.Value%runLengthMax), op.Sequence(p.Key), delayTime(p.Value >> runLengthBits)}
}

// runFrom returns the first run of a kind that ends at seq or above.
func (e *ends) runFrom(kind endSet, seq op.Sequence) (endRun, bool) {
	p, ok := e.sets[kind].Ceiling(keyValue{Key: uint64(seq)})
	return endRunOf(p), ok
}

// find returns the run that has a job.
func (e *ends) find(seq op.Sequence) (endSet, endRun, bool) {
	for kind := range endKinds {
		if r, ok := e.runFrom(kind, seq); ok && r.first <= seq {
			return kind, r, true
		}
	}
	return 0, endRun{}, false
}

// isException reports whether an end must be remembered. That a job is done
// must be only below the watermark, or where that will be.
func (e *ends) isException(kind endSet, seq op.Sequence) bool {
	return kind != endDone || seq <= max(e.watermark, e.rising)
}

// runs returns the number of runs of all kinds.
func (e *ends) runs() (n int) {
	for kind := range endKinds {
		n += e.sets[kind].Len()
	}
	return n
}

// add adds a run of at most runLengthMax jobs, and joins it with its
// neighbours where it can.
func (e *ends) add(kind endSet, r endRun, cause endCause) {
	for _, beside := range [...]op.Sequence{r.first - 1, r.last + 1} {
		other, ok := e.runFrom(kind, beside)
		touches := ok && (other.last+1 == r.first || other.first == r.last+1)
		joined := endRun{min(r.first, other.first), max(r.last, other.last), r.at}
		fits := other.at/runPeriodMillis == r.at/runPeriodMillis && joined.last-joined.first < runLengthMax
		if touches && fits && kind != endDead && kind != endBuried && e.cause(other.last) == cause {
			e.setCause(other.last, 0)
			e.sets[kind].Remove(other.pair())
			r = joined
		}
	}
	e.sets[kind].Add(r.pair())
	e.setCause(r.last, cause)
}

// forget drops a run. Its jobs must not read as done afterwards, so the
// watermark rises past it.
func (e *ends) forget(kind endSet, r endRun) {
	e.watermark = max(e.watermark, r.last)
	e.remove(kind, r)
}

// remove removes a run with its details.
func (e *ends) remove(kind endSet, r endRun) {
	e.sets[kind].Remove(r.pair())
	e.setCause(r.last, 0)
	e.forgetName(r.last)
	for set := detailLetter; set <= detailSuccessor; set++ {
		e.sets[set].Remove(keyValue{uint64(r.last), e.detail(set, r.last)})
	}
}

// riseLater plans to raise the watermark to last. It does nothing while an
// earlier plan waits for its time.
func (e *ends) riseLater(last op.Sequence, now delayTime) {
	if e.rising == 0 {
		e.risingFrom = now + sweepPauseMillis
	}
	if now < e.risingFrom {
		e.rising = max(e.rising, last)
	}
}

// detail returns a detail of a dead job, or 0.
func (e *ends) detail(set endSet, seq op.Sequence) uint64 {
	if p, ok := e.sets[set].Ceiling(keyValue{Key: uint64(seq)}); ok && p.Key == uint64(seq) {
		return p.Value
	}
	return 0
}

// cause returns why the run that ends with a job has ended, or 0.
func (e *ends) cause(last op.Sequence) endCause { return endCause(e.detail(detailCause, last)) }

// isCancelledDead reports whether a job of endDead was cancelled after its
// death, and its dead letter could not be removed. Since version 7.
func (e *ends) isCancelledDead(seq op.Sequence) bool {
	return e.cause(seq).reason() == wire.JobReasonCancelled
}

func (e *ends) setCause(last op.Sequence, cause endCause) {
	if old := e.cause(last); old != 0 {
		e.sets[detailCause].Remove(keyValue{uint64(last), uint64(old)})
	}
	if cause != 0 {
		e.sets[detailCause].Add(keyValue{uint64(last), uint64(cause)})
	}
}

// deadName returns the name that a dead job had in buf, or nothing.
func (e *ends) deadName(seq op.Sequence, buf *nameBuffer) []byte {
	return readText(&e.sets[detailName], seq, buf)
}

func (e *ends) forgetName(seq op.Sequence) {
	var buf nameBuffer
	changeText(&e.sets[detailName], seq, e.deadName(seq, &buf), (*pairSet).Remove)
}

func (e *ends) setLetter(seq op.Sequence, l Letter) {
	e.sets[detailLetter].Add(keyValue{uint64(seq), uint64(l.Topic)<<sequenceBits | uint64(l.Sequence)})
	e.sets[detailLetterTopic].Add(keyValue{uint64(seq), l.Serial<<16 | uint64(l.Partition)})
}

func (e *ends) letter(seq op.Sequence) Letter {
	place, topic := e.detail(detailLetter, seq), e.detail(detailLetterTopic, seq)
	return Letter{
		Topic: op.TopicID(place >> sequenceBits), Partition: op.PartitionID(topic), Sequence: op.Sequence(place % (1 << sequenceBits)), Serial: topic >> 16,
	}
}

// aheadFrom returns the first range of ahead that ends at seq or above. e may
// be nil.
func (e *ends) aheadFrom(seq op.Sequence) (op.Gap, bool) {
	if e == nil || e.aheadCount == 0 {
		return op.Gap{}, false
	}
	p, ok := e.sets[setAhead].Ceiling(keyValue{Key: uint64(seq)})
	return op.Gap{First: op.Sequence(p.Value), Last: op.Sequence(p.Key)}, ok
}

// isAhead reports whether a job was settled ahead of the cursor. e may be nil.
func (e *ends) isAhead(seq op.Sequence) bool {
	x, ok := e.aheadFrom(seq)
	return ok && x.First <= seq
}

// countAhead returns how many jobs are settled ahead of the cursor. e may be
// nil.
func (e *ends) countAhead() uint64 {
	if e == nil {
		return 0
	}
	return e.aheadCount
}

// addAhead settles a job above the cursor's next.
func (e *ends) addAhead(seq op.Sequence) {
	x := op.Gap{First: seq, Last: seq}
	for _, beside := range [...]op.Sequence{seq - 1, seq + 1} {
		if other, ok := e.aheadFrom(beside); ok && other.First <= beside {
			e.removeAhead(other)
			x = op.Gap{First: min(x.First, other.First), Last: max(x.Last, other.Last)}
		}
	}
	e.sets[setAhead].Add(keyValue{uint64(x.Last), uint64(x.First)})
	e.aheadCount += uint64(x.Last-x.First) + 1
}

func (e *ends) removeAhead(x op.Gap) {
	e.sets[setAhead].Remove(keyValue{uint64(x.Last), uint64(x.First)})
	e.aheadCount -= uint64(x.Last-x.First) + 1
}

// isBlank reports whether e is what would be made for a cursor without it. e
// may be nil.
func (e *ends) isBlank(c *cursor) bool {
	return e == nil || e.watermark == c.next-1 && e.rising == 0 && e.cancelled == 0 && e.aheadCount == 0 && e.runs() == 0 &&
		e.sets[setResults].Len() == 0 && e.sets[detailCause].Len() == 0
}

// This section has what the ends remember since version 6: why a job has ended,
// and the name that a dead one had.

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

// causeResultDropped is that of done jobs whose results were not stored. It has
// no reason. Since version 10.
const causeResultDropped endCause = 1

func (m *Machine) causeOfAck(o *op.Op) endCause {
	if o.Reason == op.AckResultDropped && m.settings.Version >= feature.DroppedResults {
		return causeResultDropped
	}
	return 0
}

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
	return g.shared != nil && m.settings.Version >= feature.EndReasons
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
