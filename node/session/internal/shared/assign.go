package shared

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// scan is what a dispatch knows of one partition.
type scan struct {
	view machine.QueueView
	part op.PartitionID

	unreadable int  // records that could not be read
	reading    bool // it waits for a record
	pending    int  // leases of jobs that it does not have yet
	format4Scan
}

// readAhead is how many records a dispatch asks for behind one that is being
// read. The jobs may lie anywhere in the log, and each would otherwise cost a
// dispatch.
const readAhead = 8

// readBytes is a low guess of how much of the log one read brings.
const readBytes = 128 << 10

// unreadableMax is how many unreadable records a dispatch passes in a
// partition.
const unreadableMax = 64

// scanOf returns the scan of a partition. The scans may begin at any.
func (d *dispatch) scanOf(part op.PartitionID) *scan {
	return &d.scans[(int(part)+len(d.scans)-int(d.scans[0].part))%len(d.scans)]
}

// read returns a record that is in memory. Otherwise it notes what to wait for.
func (d *dispatch) read(s *scan, seq op.Sequence) (format.Record, bool) {
	rec, ok, pending := d.gs.host.Record(d.state.Topic, s.part, seq)
	switch {
	case ok:
		d.group.recordBytes = rec.Size()
	case pending:
		s.reading = true
		d.wait.add(recordRead)
	default: // it may be repaired
		s.unreadable++
		d.gs.Stats.Unreadable++
		d.retryIn(unreadablePause)
	}
	return rec, ok
}

// assignJobs assigns ready jobs to the waiting receives, in the order that a
// machine.Plan gives. It reports whether it has run out of jobs that may start,
// rather than out of receives or bounds.
func (d *dispatch) assignJobs() (exhausted bool) {
	if d.gs.host.LacksStorage(d.state.Topic) {
		d.retryIn(memoryPause)
		return true
	}
	if d.gs.view.Settings().Version < feature.JobIndex {
		return d.assignReady()
	}
	d.index()
	if d.group.awaitsIndex || d.stepsMax == 0 || !d.findTaker() {
		return false
	}
	d.expectAcks()
	if !d.plan.Begin(d.gs.view, d.group.id, d.now, d.lacksMemory) {
		d.wait.add(nextTurn)
		return false
	}
	for d.findTaker() {
		job, ok := d.plan.Next()
		if !ok {
			d.indexBeyondBudget()
			d.waitForJobs()
			if !d.mayFindMore() && !d.isAhead {
				d.assignPending()
			}
			return d.plan.IsHeld() || !d.mayFindMore()
		}
		if !d.look() || !d.start(job) {
			break
		}
	}
	return d.needsSlot
}

// mayFindMore reports whether a later dispatch may find a job that is ready
// already.
func (d *dispatch) mayFindMore() bool { return d.wait.hasAny(nextTurn | recordRead | opsApplied) }

// waitForJobs sets the timer of a group that has no job that may start.
func (d *dispatch) waitForJobs() {
	if at, ok := d.plan.Wake(); ok {
		d.retryAtLogTime(at)
	}
	if d.lacksMemory {
		d.retryIn(memoryPause)
	}
}

// start gives a job to the receive whose turn it is, unless it turns out that
// the job is not to start. It reports whether the dispatch may go on.
func (d *dispatch) start(job machine.PlannedJob) bool {
	s := d.scanOf(job.Partition)
	if job.Unreached && d.deferDelayed(job) {
		return true
	}
	if s.view.IsOnHold(job.Sequence) {
		d.batch.AppendStep(op.Step{Action: op.ActionDefer, Partition: s.part, Sequence: job.Sequence})
		d.plan.Pass()
		return true
	}
	need := d.needsOf(s, job.Sequence)
	// These spare the read: the search has failed before in this dispatch.
	if d.unsuited > 0 && need == d.unmet {
		d.keepForOtherWorker(job, need)
		return true
	}
	if d.withheld > 0 && d.awaitsSoundWorker(s, job.Sequence) {
		d.withhold()
		return true
	}
	s.reading = false
	rec, ok := d.read(s, job.Sequence)
	switch {
	case s.reading: // no other job may overtake it
		d.readPlanned(job)
		return false
	case s.unreadable >= unreadableMax:
		d.plan.HoldPartition()
		return true
	case !ok:
		d.plan.Hold()
		return true
	case d.isForOthers(&rec):
		d.batch.AppendStep(op.Step{Action: op.ActionSkip, Partition: s.part, Sequence: job.Sequence})
		d.plan.Pass()
		return true
	case d.isTooLate(s, job.Sequence, &rec):
		d.batch.AppendStep(op.Step{Action: op.ActionTooLate, Partition: s.part, Sequence: job.Sequence})
		d.wait.add(opsApplied) // its end may free a name
		d.plan.Pass()
		return true
	case d.isStopped(s, job.Sequence, &rec):
		d.passStopped(s, job)
		return true
	case d.isAhead && !d.mayWaitPlanned(s, job.Sequence, &rec):
		// If others overtook it, they would keep every slot busy for ever.
		d.needsSlot = true
		return false
	}
	content := contentOf(&rec)
	if !d.afford(&rec, content.price) {
		return true
	}

	r := d.nextTaker(rec.ContentSize())
	if r == nil {
		return false
	}
	if !need.suitsReceive(r) {
		r = d.otherTaker(r, rec.ContentSize(), need.suitsReceive)
	}
	if r == nil {
		d.keepForOtherWorker(job, need)
		return true
	}
	if d.gs.isDoubted(r.worker, d.group.id) {
		d.doubted = r.worker
		// A job must not wait for workers that are too old to run it.
		if d.awaitsSoundWorker(s, job.Sequence) && d.gs.knowsSoundWorkerWith(need.ability, r.worker.pool, d.group) {
			r = d.otherTaker(r, rec.ContentSize(), func(r *receive) bool { return need.suitsReceive(r) && !d.gs.isDoubted(r.worker, d.group.id) })
		}
	}
	if r == nil {
		d.withhold()
		return true
	}
	if d.yields(r) { // the plan offers the job again
		return true
	}
	d.assign(r, s, job.Sequence, 0, content)
	d.noteStart(r, s, &rec)
	d.plan.Take()
	if r.KeyRuns {
		d.fillFromKey(r, s)
	}
	d.requeue(r)
	return true
}

// Bounds of one dispatch on its work for doubted workers. They leave it looks
// for fresh jobs, however many last attempts wait.
const (
	skippedMax     = 256
	withheldSingly = 128 // beyond that, the retries behind them wait too
	withheldMax    = 512 // beyond that, their partitions do
)

// awaitsSoundWorker reports whether a job has its last attempt, and may not yet
// go to a doubted worker.
func (d *dispatch) awaitsSoundWorker(s *scan, seq op.Sequence) bool {
	gs, id := d.gs, d.group.id
	job, _ := s.view.Delivery(seq)
	if job.Charges == 0 || job.Charges+1 != gs.view.MaxAttempts(id, s.part, seq) {
		return false
	}
	// While other workers succeed, the job only waits for its turn with them.
	wait, succeededAt := gs.probationWait(id), d.doubted.pool.succeededAt
	return d.now < job.Due+op.LogMillis(wait.Millis()) || succeededAt != 0 && gs.host.Now().Sub(succeededAt) < wait
}

// otherTaker returns the next receive that suits a job, or nil. r is the one
// that nextTaker has returned. Those that it skips go to the back.
func (d *dispatch) otherTaker(r *receive, size int, suits func(*receive) bool) *receive {
	takers := d.takers()
	if r.state != receiveWaiting {
		d.withRoom.Push(r)
	}
	for n := takers.Len(); n > 0 && d.skipped < skippedMax && d.hasTaker() && takers.Len() > 0; n-- {
		r = takers.Front()
		if suits(r) {
			return r
		}
		d.countSkipped()
		r.moveTo(receiveWaiting)
	}
	for n := d.withRoom.Len(); n > 0; n-- {
		r = d.withRoom.Pop()
		if r.owner != nil && r.hasRoomFor(size) && suits(r) {
			return r
		}
		d.withRoom.Push(r)
		if d.skipped >= skippedMax {
			break
		}
		d.countSkipped()
	}
	return nil
}

func (d *dispatch) countSkipped() {
	d.skipped++
	d.gs.work.Visit(1)
}

// withhold goes on without a last attempt.
func (d *dispatch) withhold() {
	d.retryIn(reviewEvery)
	d.group.doubted = d.doubted.name
	d.withheld++
	switch {
	case d.withheld <= withheldSingly:
		d.plan.Hold()
	case d.withheld <= withheldMax:
		d.plan.HoldRetries()
	default:
		d.plan.HoldPartition()
	}
}

// unsuitedMax is how many jobs stay ready for the next receive that suits them.
const unsuitedMax = 64

// keepForOtherWorker goes on without a job that suits none of the waiting
// workers. It postpones one that would hold up other jobs.
func (d *dispatch) keepForOtherWorker(job machine.PlannedJob, need needs) {
	if need.avoid != 0 { // the last worker of another version may leave
		d.retryIn(holdDelay)
	}
	if d.skipped >= skippedMax { // a suitable receive may be further back
		d.retryIn(retryPause)
	}
	d.unsuited++
	d.unmet = need
	if d.unsuited <= unsuitedMax && !job.Unreached {
		d.plan.Hold()
		return
	}
	d.postpone(job)
}

// postpone makes a job wait like a declined one.
func (d *dispatch) postpone(job machine.PlannedJob) {
	d.batch.AppendStep(op.Step{Action: op.ActionPostpone, Partition: job.Partition, Sequence: job.Sequence})
	d.wait.add(opsApplied)
	d.plan.Take()
}

// isForOthers reports whether a redrive has put a dead letter back for another
// group alone.
func (d *dispatch) isForOthers(rec *format.Record) bool {
	only := rec.OnlyGroup()
	return only != nil && string(only) != d.state.Name
}

// afford is Plan.Afford for a job's record.
func (d *dispatch) afford(rec *format.Record, price joboption.Price) bool {
	if price == 0 {
		return true
	}
	expiresIn := joboption.ExpiresIn(rec.Headers, rec.Timestamp, uint64(d.gs.host.Wall()))
	return d.plan.Afford(uint32(price), op.LogMillis(expiresIn))
}

// isTooLate reports whether a job has expired before its first start.
func (d *dispatch) isTooLate(s *scan, seq op.Sequence, rec *format.Record) bool {
	latest, expires := joboption.LatestStart(rec.Headers, rec.Timestamp)
	if !expires || uint64(d.gs.host.Wall()) <= latest {
		return false
	}
	// A dead letter has had its start. Its option is for after a redrive.
	isDeadLetter := rec.Kind == format.RecordDeadLetter || wire.Headers(rec.Headers).Get(wire.HeaderReason) != nil
	job, _ := s.view.Delivery(seq)
	return job.Attempts == 0 && !isDeadLetter
}

// deferDelayed moves the group past a job if that is not due, and reports
// whether it is such a one.
func (d *dispatch) deferDelayed(job machine.PlannedJob) bool {
	delayed, due := d.gs.view.NotDue(d.state.Topic, job.Partition, job.Sequence, d.now, 1)
	switch {
	case delayed == 0:
		return false
	case d.gs.host.DeferRoom() <= d.defers:
		d.retryAtLogTime(due)
		d.retryIn(memoryPause)
		d.plan.Hold()
	default:
		d.addDefer(job.Partition, job.Sequence)
		d.plan.Pass()
	}
	return true
}

func (d *dispatch) addDefer(part op.PartitionID, seq op.Sequence) {
	d.defers++
	d.batch.AppendStep(op.Step{Action: op.ActionDefer, Partition: part, Sequence: seq})
}

// readPlanned asks for the records of the jobs that would start after one that
// is being read. That uses up the plan.
func (d *dispatch) readPlanned(asked machine.PlannedJob) {
	near := op.Sequence(readBytes / max(1, d.group.recordBytes))
	for range readAhead {
		d.plan.Take()
		job, ok := d.plan.Next()
		if !ok || job.Unreached || !d.look() {
			return
		}
		// A read brings the records behind its own too. One for each of them
		// would read and verify the same bytes again.
		if job.Partition != asked.Partition || job.Sequence < asked.Sequence || job.Sequence > asked.Sequence+near {
			asked = job
			d.gs.host.Record(d.state.Topic, job.Partition, job.Sequence)
		}
	}
}

// fillFromKey gives a receive the jobs that follow its last one in their key,
// as many as it has room for. They take no turn.
func (d *dispatch) fillFromKey(r *receive, s *scan) {
	for len(r.jobs) < int(r.MaxMsgs) {
		job, ok := d.plan.NextOfKey()
		if !ok || !d.look() || !d.needsOf(s, job.Sequence).suitsReceive(r) {
			return
		}
		rec, ok, _ := d.gs.host.Record(d.state.Topic, s.part, job.Sequence)
		if !ok || d.isForOthers(&rec) || d.isTooLate(s, job.Sequence, &rec) || !r.hasRoomFor(rec.ContentSize()) {
			// The plan will not offer this key again, but the key continues as
			// soon as its run is settled.
			r.isCutShort = true
			return
		}
		if d.isStopped(s, job.Sequence, &rec) {
			return
		}
		content := contentOf(&rec)
		if !d.afford(&rec, content.price) {
			return
		}
		d.assign(r, s, job.Sequence, 0, content)
		d.noteStart(r, s, &rec)
		d.plan.Take()
	}
}
