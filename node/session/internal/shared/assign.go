package shared

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// scan is the state of one partition during a dispatch.
type scan struct {
	view machine.QueueView
	part op.PartitionID

	unreadable int  // records that could not be read
	reading    bool // the dispatch waits for a record of this partition to be read
	pending    int  // the leases planned for jobs whose publish is not applied yet
}

// readAhead is how many further jobs a dispatch prefetches records for when it
// must wait for a disk read. The jobs may lie anywhere in the log, and each
// would otherwise cost another dispatch.
const readAhead = 8

// readBytes is a low estimate of how many bytes of records one disk read loads.
const readBytes = 128 << 10

// unreadableMax is how many unreadable records a dispatch skips in one
// partition before it gives up on that partition.
const unreadableMax = 64

// scanOf returns the scan of a partition. d.scans is rotated, so it may begin
// at any partition.
func (d *dispatch) scanOf(part op.PartitionID) *scan {
	return &d.scans[(int(part)+len(d.scans)-int(d.scans[0].part))%len(d.scans)]
}

// read returns the record seq if it is in memory. Otherwise it returns false,
// and arranges for the group to run again when the disk read ends, or after a
// pause if the record is unreadable.
func (d *dispatch) read(s *scan, seq op.Sequence) (format.Record, bool) {
	rec, ok, pending := d.gs.host.Record(d.state.Topic, s.part, seq)
	switch {
	case ok:
		d.group.recordBytes = rec.Size()
	case pending:
		s.reading = true
		d.wait.add(recordRead)
	default: // the record is unreadable, but a repair may restore it
		s.unreadable++
		d.gs.Stats.Unreadable++
		d.retryIn(unreadablePause)
	}
	return rec, ok
}

// assignJobs assigns ready jobs to the waiting receives, in the order that a
// machine.Plan gives. exhausted is true if it stopped because no further job
// may start. It is false if receives ran out, a limit of the dispatch was
// reached, or a later dispatch may find more jobs.
func (d *dispatch) assignJobs() (exhausted bool) {
	if d.gs.host.LacksStorage(d.state.Topic) {
		// A storage quota stops all jobs of the topic, so poll until it has
		// room.
		d.retryIn(memoryPause)
		return true
	}
	d.index()
	if d.group.awaitsIndex || d.stepsMax == 0 || !d.findTaker() {
		return false
	}
	d.expectAcks()
	if !d.plan.Begin(d.gs.view, d.group.id, d.now, d.lacksMemory) {
		// The plan has not finished ranking the keys whose jobs may start. The
		// next dispatch continues that work.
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

// mayFindMore reports whether this dispatch has left work undone, so that a
// later one may find a job that is already ready.
func (d *dispatch) mayFindMore() bool { return d.wait.hasAny(nextTurn | recordRead | opsApplied) }

// waitForJobs schedules the next dispatch when no job may start now: for when a
// delay, backoff or rate limit ends, or to check for free memory.
func (d *dispatch) waitForJobs() {
	if at, ok := d.plan.Wake(); ok {
		d.retryAtLogTime(at)
	}
	if d.lacksMemory {
		d.retryIn(memoryPause)
	}
}

// start assigns job to the receive that is next in the rotation. If the job
// cannot start, for example because it is delayed or has expired, start skips,
// defers or postpones it instead. It reports whether the dispatch may continue
// with the next job.
func (d *dispatch) start(job machine.PlannedJob) bool {
	s := d.scanOf(job.Partition)
	if job.Unreached && d.deferDelayed(job) {
		return true
	}
	if s.view.IsOnHold(job.Sequence) {
		// The job is blocked, because another job has its name. Defer it, so
		// that later dispatches need not visit it again.
		d.batch.AppendStep(op.Step{Action: op.ActionDefer, Partition: s.part, Sequence: job.Sequence})
		d.plan.Pass()
		return true
	}
	need := d.needsOf(s, job.Sequence)
	// If the same search for a receive has already failed in this dispatch,
	// skip the job without reading its record.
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
	case s.reading: // stop, because no other job may overtake this one
		d.readPlanned(job)
		return false
	case s.unreadable >= unreadableMax:
		d.plan.HoldPartition()
		return true
	case !ok:
		d.plan.Hold()
		return true
	case d.skipsCopy(s, &rec):
		d.batch.AppendStep(op.Step{Action: op.ActionSkip, Partition: s.part, Sequence: job.Sequence})
		d.plan.Pass()
		return true
	case d.isTooLate(s, job.Sequence, &rec):
		d.batch.AppendStep(op.Step{Action: op.ActionTooLate, Partition: s.part, Sequence: job.Sequence})
		d.wait.add(opsApplied) // ending the expired job may unblock a job with the same name
		d.plan.Pass()
		return true
	case d.isStopped(s, job.Sequence, &rec):
		d.passStopped(s, job)
		return true
	case d.isAhead && !d.mayWaitPlanned(s, job.Sequence, &rec):
		// This job may not be prefetched, so stop here. If later jobs overtook
		// it, they could keep every slot busy forever.
		d.needsSlot = true
		return false
	}
	content := d.contentOf(&rec)
	if !d.afford(&rec, content.price) {
		// The job's cost exceeds what a rate limit allows now, so the plan has
		// set the job aside.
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
		// Keep a job's last attempt for a healthy worker, but only if one of
		// them is new enough to run the job.
		if d.awaitsSoundWorker(s, job.Sequence) && d.gs.knowsSoundWorkerWith(need.level, r.worker.pool, d.group) {
			r = d.otherTaker(r, rec.ContentSize(), func(r *receive) bool { return need.suitsReceive(r) && !d.gs.isDoubted(r.worker, d.group.id) })
		}
	}
	if r == nil {
		d.withhold()
		return true
	}
	if d.yields(r) { // r first tries an earlier queue of its multi-queue receive, and the plan offers this job again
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

// A dispatch withholds a job's last attempt from failing workers. These
// constants limit the work that it spends on that, so that it has budget left
// for other jobs, however many last attempts are waiting.
const (
	skippedMax     = 256
	withheldSingly = 128 // beyond this many withheld jobs, the retries behind them wait too
	withheldMax    = 512 // beyond this many withheld jobs, their whole partition waits
)

// awaitsSoundWorker reports whether the job seq is on its last attempt, and
// must still wait for a healthy worker instead of going to the failing worker
// d.doubted.
func (d *dispatch) awaitsSoundWorker(s *scan, seq op.Sequence) bool {
	gs, id := d.gs, d.group.id
	job, _ := s.view.Delivery(seq)
	if job.Charges == 0 || job.Charges+1 != gs.view.MaxAttempts(id, s.part, seq) {
		return false
	}
	// The job waits for probation_wait_ms after it became due. It waits longer
	// while other workers keep succeeding, because one of them will get to it.
	wait, succeededAt := gs.probationWait(id), d.doubted.pool.succeededAt
	return d.now < job.Due+op.LogMillis(wait.Millis()) || succeededAt != 0 && gs.host.Now().Sub(succeededAt) < wait
}

// otherTaker returns the next receive for which suits is true and that has room
// for a job of size bytes, or nil. r is the unsuitable receive that nextTaker
// has returned. Skipped receives move to the back of the rotation.
func (d *dispatch) otherTaker(r *receive, size int, suits func(*receive) bool) *receive {
	takers := d.takers()
	if r.state != receiveWaiting {
		// nextTaker has taken r out of withRoom, so put it back for other jobs.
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

// withhold skips the current job, whose last attempt must not go to a failing
// worker, and schedules another check. After many withheld jobs it skips more
// at once, to bound the work of the dispatch.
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

// unsuitedMax is how many jobs that suit no waiting worker a dispatch leaves
// ready for a later receive. It postpones any further ones.
const unsuitedMax = 64

// keepForOtherWorker skips a job that none of the waiting workers can run. The
// job stays ready, unless it would block other jobs, in which case it is
// postponed.
func (d *dispatch) keepForOtherWorker(job machine.PlannedJob, need needs) {
	if need.avoid != 0 { // the job waits for a worker of another code version; check again soon, because the last such worker may leave
		d.retryIn(holdDelay)
	}
	if d.skipped >= skippedMax { // the search gave up early, so a suitable receive may be further back in the rotation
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

// postpone adds a step that delays job without counting an attempt, as if a
// worker had declined it.
func (d *dispatch) postpone(job machine.PlannedJob) {
	d.batch.AppendStep(op.Step{Action: op.ActionPostpone, Partition: job.Partition, Sequence: job.Sequence})
	d.wait.add(opsApplied)
	d.plan.Take()
}

// skipsCopy reports whether rec is a redriven dead letter that this group must
// skip, because it is only for another group, or a replay has superseded it.
func (d *dispatch) skipsCopy(s *scan, rec *format.Record) bool {
	only := rec.OnlyGroup()
	return only != nil && (string(only) != d.state.Name || d.gs.view.IsSuperseded(d.state.ID, s.part, rec.Sequence, rec.Original()))
}

// afford reports whether the rate limits allow the job with record rec to start
// now. price is the job's cost against those limits. If they do not, the plan
// continues without the job.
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
	// A dead letter keeps its original expires option, which applies only after
	// a redrive.
	isDeadLetter := rec.Kind == format.RecordDeadLetter || wire.Headers(rec.Headers).Get(wire.HeaderReason) != nil
	job, _ := s.view.Delivery(seq)
	return job.Attempts == 0 && !isDeadLetter
}

// deferDelayed reports whether job is delayed and not due yet. If so, it adds a
// step that moves the group past the job, unless max_delayed leaves no room for
// that.
func (d *dispatch) deferDelayed(job machine.PlannedJob) bool {
	delayed, due := d.gs.view.Delays().NotDue(d.state.Topic, job.Partition, job.Sequence, d.now, 1)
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

// readPlanned starts disk reads for the jobs that would start after asked,
// whose record is already being read. It consumes the plan, so the dispatch can
// assign no further job.
func (d *dispatch) readPlanned(asked machine.PlannedJob) {
	near := op.Sequence(readBytes / max(1, d.group.recordBytes))
	for range readAhead {
		d.plan.Take()
		job, ok := d.plan.Next()
		if !ok || job.Unreached || !d.look() {
			return
		}
		// One read also loads the records that follow it. A separate read for
		// each of them would load and verify the same bytes again.
		if job.Partition != asked.Partition || job.Sequence < asked.Sequence || job.Sequence > asked.Sequence+near {
			asked = job
			d.gs.host.Record(d.state.Topic, job.Partition, job.Sequence)
		}
	}
}

// cutRun is a key run (consecutive jobs of one key, assigned to one receive)
// that did not include all waiting jobs of its key. The remaining jobs can
// start as soon as the run is settled.
type cutRun struct {
	last assignedJob
	next op.Sequence
}

// cutRunsMax limits how many cutRun entries a group remembers. Each stands for
// a key whose waiting jobs did not all fit into one receive.
const cutRunsMax = 64

// noteCutRun notes that r has got consecutive jobs of one key, but not the
// key's following job, next. The plan will not offer that key again in this
// dispatch.
func (d *dispatch) noteCutRun(r *receive, next op.Sequence) {
	r.isCutShort = true
	if pool := r.worker.pool; len(pool.cutRuns) < cutRunsMax {
		pool.cutRuns = append(pool.cutRuns, cutRun{r.jobs[len(r.jobs)-1], next})
	}
}

// hasCutRun reports whether jobs wait behind a key run (consecutive jobs of one
// key, assigned to one receive) that is still in flight. It forgets the runs
// that have ended, or whose next job r has got.
func (d *dispatch) hasCutRun(r *receive) bool {
	pool := r.worker.pool
	lastUsed, _ := d.gs.host.DeliveryIDs()
	pool.cutRuns = slices.DeleteFunc(pool.cutRuns, func(run cutRun) bool {
		job, _ := d.scanOf(run.last.part).view.Delivery(run.last.seq)
		isOfThisDispatch := run.last.delivery > lastUsed
		isInFlight := isOfThisDispatch || job.Delivery == run.last.delivery && job.State == machine.DeliveryOut
		return !isInFlight || slices.ContainsFunc(r.jobs, func(j assignedJob) bool { return j.part == run.last.part && j.seq == run.next })
	})
	return len(pool.cutRuns) > 0
}

// fillFromKey gives r the next jobs with the same key as its last job, as many
// as it has room for. These jobs bypass the round-robin among receives.
func (d *dispatch) fillFromKey(r *receive, s *scan) {
	jobsMax := int(r.MaxMsgs)
	if d.isAhead {
		jobsMax = r.jobsMax()
	}
	for {
		job, ok := d.plan.NextOfKey()
		if !ok {
			return
		}
		if len(r.jobs) >= jobsMax || !d.look() {
			d.noteCutRun(r, job.Sequence)
			return
		}
		if !d.needsOf(s, job.Sequence).suitsReceive(r) {
			return
		}
		rec, ok, _ := d.gs.host.Record(d.state.Topic, s.part, job.Sequence)
		if !ok || d.skipsCopy(s, &rec) || d.isTooLate(s, job.Sequence, &rec) || !r.hasRoomFor(rec.ContentSize()) {
			d.noteCutRun(r, job.Sequence)
			return
		}
		if d.isStopped(s, job.Sequence, &rec) || d.isAhead && !d.mayWaitPlanned(s, job.Sequence, &rec) {
			return
		}
		content := d.contentOf(&rec)
		if !d.afford(&rec, content.price) {
			return
		}
		d.assign(r, s, job.Sequence, 0, content)
		d.noteStart(r, s, &rec)
		d.plan.Take()
	}
}
