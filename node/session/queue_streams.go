package session

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/cluster/quorum"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/invariant"
	"github.com/mortarmq/mortarmq/node/machine"
	state "github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/streampage"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/permission"
)

const (
	// streamReadsMax bounds the open reads of all connections.
	streamReadsMax = 2 * wire.MaxStreamReadsPerConn
	// diskReadsMax limits the stream reads that load records from disk
	// concurrently, because deliveries queue behind those disk reads.
	diskReadsMax = 16
	// outputPause is how often a connection with a full output buffer is
	// checked for room.
	outputPause = 10 * clock.Millisecond
	// budgetPause is how often the waiting stream reads of a rate-limited queue
	// are woken. A read reports how long its job waits for the rate limit. That
	// changes with time and with other jobs, so no op identifies the reads to
	// wake.
	budgetPause = clock.Second
	// readsPerVisit is how many reads that only move to another list count as
	// one entry in the turn's work budget.
	readsPerVisit = 16
)

// streamReads executes the calls that read the live output streams of jobs. A
// waiting read buffers no events. Its response, a page of events, is built from
// its cursor when its connection has room.
//
// Invariant 1: an open read is in all and in the byID of its reader. It is also
// in exactly one of waiting, unconfirmed, cold, loading and its reader's ready.
// A reader with ready reads is in turns or in full.
type streamReads struct {
	*env
	conns *connections

	all        map[uint64]*streamRead // by number
	lastNumber uint64
	readers    map[net.ConnID]*streamReader

	turns    container.FIFO[*streamReader] // served round-robin, one page at a time
	full     container.FIFO[*streamReader] // readers that wait for room in their output
	resumeAt clock.Instant                 // when the readers in full are tried again

	waiting     container.PairSet           // reads that wait for an event, by waitKey
	unconfirmed container.FIFO[*streamRead] // reads that wait for proof that this node still leads
	cold        container.FIFO[*streamRead] // reads that need a record from disk, and wait because atDisk is full
	loading     container.FIFO[*streamRead] // reads that wait for a record from disk
	atDisk      []*streamRead               // the reads that may load records, at most diskReadsMax

	budgeted  container.PairSet // the rate-limited groups whose waiting reads are woken at budgetsAt
	budgetsAt clock.Instant

	goesFirst bool   // in this turn, stream reads are served before operators' queries
	page      []byte // scratch
}

// streamReader is a connection with open reads.
type streamReader struct {
	conn  net.ConnID
	byID  map[uint64]*streamRead
	ready container.FIFO[*streamRead]
}

// streamRead is a request to read a job's stream that has no result yet.
type streamRead struct {
	reader     *streamReader
	id, number uint64
	arrived    quorum.Mark

	queue  []byte
	job    wire.JobID
	cursor streampage.Cursor
	waits  bool

	awaited op.Origin // the job whose events the read waits for; zero unless it is in streamReads.waiting
}

const readNumberMask = 1<<48 - 1

// waitKey returns the key of a read in streamReads.waiting. Keys sort by job,
// because one op can end a range of jobs, whose reads must all be woken.
func waitKey(job op.Origin, number uint64) container.Pair {
	return container.Pair{
		Key:   uint64(job.Group)<<48 | uint64(job.Partition)<<32 | uint64(job.Sequence)>>16,
		Value: uint64(job.Sequence)<<48 | number,
	}
}

// execute executes a call with wire.MethodStream.
func (sr *streamReads) execute(r request, call *wire.Call) {
	var m wire.StreamRead
	if err := m.Decode(call.Body); err != nil {
		r.refuseMalformed(err)
		return
	}
	job, err := wire.ParseJobID(string(m.Job))
	cursor, isCursor := streampage.ParseCursor(m.Cursor)
	reader := sr.readers[r.c.ID()]
	if reader == nil {
		reader = &streamReader{conn: r.c.ID(), byID: map[uint64]*streamRead{}}
	}
	switch {
	case err != nil:
		r.refuse(wire.CodeMalformedPayload, err.Error())
	case !isCursor:
		r.refuse(wire.CodeMalformedPayload, streampage.TextCursor)
	case wire.CheckTopicName(m.Queue) != nil:
		r.refuse(wire.CodeInvalidTopic, "this is not the name of a queue")
	case reader.byID[call.ID] != nil:
		r.refuse(wire.CodeMalformedPayload, "an open read has this call id: give each call its own")
	case len(reader.byID) >= wire.MaxStreamReadsPerConn || len(sr.all) >= streamReadsMax:
		r.refuse(wire.CodeBackpressure, "too many reads of streams are open: try again")
	default:
		sr.lastNumber++
		x := &streamRead{
			reader: reader, id: call.ID, number: sr.lastNumber, arrived: sr.reads.Mark(),
			queue: slices.Clone(m.Queue), job: job, cursor: cursor, waits: m.Wait,
		}
		sr.readers[reader.conn] = reader
		sr.all[x.number], reader.byID[x.id] = x, x
		sr.makeReady(x)
		r.ok()
	}
}

func (sr *streamReads) makeReady(x *streamRead) {
	if x.reader.ready.Empty() {
		sr.turns.Push(x.reader)
	}
	x.reader.ready.Push(x)
}

func (sr *streamReads) resume(reads *container.FIFO[*streamRead]) {
	sr.work.Visit(reads.Len() / readsPerVisit)
	for !reads.Empty() {
		sr.makeReady(reads.Pop())
	}
}

// wake ends the wait of a read, if it waits for an event.
func (sr *streamReads) wake(x *streamRead) {
	if x.awaited.Sequence != 0 {
		sr.waiting.Remove(waitKey(x.awaited, x.number))
		x.awaited = op.Origin{}
		sr.makeReady(x)
	}
}

func (sr *streamReads) wakeJobs(jobs state.JobRange) {
	first, last := waitKey(jobs.First, 0), waitKey(jobs.Last, readNumberMask)
	for woken := 0; ; woken++ {
		key, ok := sr.waiting.Ceiling(first)
		if !ok || key.Key > last.Key || key.Key == last.Key && key.Value > last.Value {
			sr.work.Visit(woken / readsPerVisit)
			return
		}
		sr.wake(sr.all[key.Value&readNumberMask])
	}
}

func (sr *streamReads) wakeAll() {
	sr.wakeJobs(state.JobRange{Last: state.WholeGroup(^op.GroupID(0)).Last})
}

// onApplied wakes the waiting stream reads that the op o may have affected. It
// is called after every op.
func (sr *streamReads) onApplied(o *op.Op) {
	if sr.waiting.Len() == 0 {
		return
	}
	for _, jobs := range sr.view.Workflows().ChangedStreams() {
		sr.wakeJobs(jobs)
	}
	if o.Kind == op.KindLimit {
		sr.watchBudgets(o.Group)
	}
	if o.Kind != op.KindSet && o.Kind != op.KindConfigure {
		return
	}
	// Wake all waiting reads after these changes. private_results takes away
	// the publishers' permission to read, which must also end their reads of
	// idle streams. A new rate limit can make jobs wait, and a read reports
	// that wait to its client.
	for _, s := range [...]op.Setting{op.SettingPrivateResults, op.SettingMaxRate, op.SettingMaxRatePerKey} {
		if o.Changes.Value(s) != 0 {
			sr.wakeAll()
		}
	}
}

// watchBudgets schedules the waiting reads of a rate-limited group to be woken
// within budgetPause.
func (sr *streamReads) watchBudgets(id op.GroupID) {
	if sr.budgeted.Len() == 0 {
		sr.budgetsAt = sr.now.Add(budgetPause)
	}
	if group := (container.Pair{Key: uint64(id)}); !sr.budgeted.Has(group) {
		sr.budgeted.Add(group)
	}
}

func (sr *streamReads) wakeBudgeted() {
	for sr.budgeted.Len() > 0 && sr.now >= sr.budgetsAt {
		group := sr.budgeted.First()
		sr.budgeted.Remove(group)
		sr.wakeJobs(state.WholeGroup(op.GroupID(group.Key)))
	}
}

func (sr *streamReads) onGroupRemoved(id op.GroupID) { sr.wakeJobs(state.WholeGroup(id)) }

// onEpoch wakes the waiting reads when the leader epoch changes. If this node
// no longer leads, they fail, and their clients find the new leader.
func (sr *streamReads) onEpoch() {
	sr.wakeAll()
	sr.resume(&sr.unconfirmed)
	sr.resume(&sr.loading)
}

// cancel makes the read with call id on conn return without waiting for further
// events, if it is still open.
func (sr *streamReads) cancel(conn net.ConnID, id uint64) {
	if reader := sr.readers[conn]; reader != nil && reader.byID[id] != nil {
		reader.byID[id].waits = false
		sr.wake(reader.byID[id])
	}
}

func (sr *streamReads) onClosed(conn net.ConnID) {
	if reader := sr.readers[conn]; reader != nil {
		sr.work.Visit(len(reader.byID) / readsPerVisit)
		ids := make([]uint64, 0, len(reader.byID))
		for id := range reader.byID { // order-free: sorted below
			ids = append(ids, id)
		}
		slices.Sort(ids)
		for _, id := range ids {
			sr.wake(reader.byID[id])
		}
	}
}

// tick serves stream reads early in every other turn, before the operators'
// queries, schedules and retention. All of these share one work budget, so the
// two sides alternate in going first.
func (sr *streamReads) tick() {
	sr.goesFirst = !sr.goesFirst && !sr.turns.Empty()
	if sr.goesFirst {
		sr.serve()
	}
}

// serve responds to the ready reads, round-robin by connection, within the
// turn's work budget.
func (sr *streamReads) serve() {
	sr.wakeBudgeted()
	if sr.now >= sr.resumeAt {
		sr.resumeAt = sr.now.Add(outputPause)
		for !sr.full.Empty() {
			sr.turns.Push(sr.full.Pop())
		}
	}
	for !sr.turns.Empty() && !sr.work.Full(work.Queries) {
		sr.work.Step(work.Queries, "read of a stream")
		sr.work.Visit(1)
		reader := sr.turns.Pop()
		c := sr.conns.byID[reader.conn]
		if c != nil && c.OutputFull() {
			sr.full.Push(reader)
			// Remove this connection's reads from atDisk, the limited set of
			// reads that may load records. A client that does not read its
			// output must not keep others from loading records.
			for _, x := range slices.Clone(sr.atDisk) {
				if x.reader == reader {
					sr.leaveDisk(x)
				}
			}
			continue
		}
		x := reader.ready.Pop()
		if !reader.ready.Empty() {
			sr.turns.Push(reader)
		}
		if c == nil || sr.answer(c, x) {
			sr.remove(x)
		}
	}
}

func (sr *streamReads) remove(x *streamRead) {
	sr.leaveDisk(x)
	delete(sr.all, x.number)
	delete(x.reader.byID, x.id)
	if len(x.reader.byID) == 0 {
		delete(sr.readers, x.reader.conn)
	}
}

// answer sends the result of the read x and returns true. If x has to wait for
// an event, a record or a confirmation of leadership, answer queues it and
// returns false.
func (sr *streamReads) answer(c *clientConn, x *streamRead) bool {
	if !sr.leader.leading {
		code, text := sr.notServing()
		c.refuseCall(x.id, code, text)
		return true
	}
	var page streampage.Page
	topic, job, refusal := sr.findJob(c, x)
	if refusal.code == wire.CodeOK {
		page, refusal = sr.readPage(c, x, topic, job)
	}
	isRefused := refusal.code != wire.CodeOK
	switch {
	case page.IsStuck && !isRefused:
		sr.awaitDisk(x)
		return false
	case page.IsIdle && x.waits && !isRefused:
		x.awaited = page.Current
		sr.waiting.Add(waitKey(x.awaited, x.number))
		if sr.view.Budgets().Any(job.Group) {
			sr.watchBudgets(job.Group)
		}
	case (isRefused || page.MayBeStale || !x.waits) && !sr.reads.LedAt(x.arrived):
		sr.unconfirmed.Push(x)
	case isRefused:
		c.refuseCall(x.id, refusal.code, refusal.text)
		return true
	default:
		if c.auditsReads() {
			c.auditRead("read stream " + string(x.queue) + " " + x.job.String())
		}
		c.SendCallResult(&wire.CallResult{ID: x.id, Status: statusOK, Body: page.JSON})
		return true
	}
	sr.leaveDisk(x)
	return false
}

// readRefusal says why a read gets no page. The zero value is no refusal.
type readRefusal struct {
	code wire.Code
	text string
}

// findJob returns the topic and the job of the read x, or why it is rejected.
// It runs before each response, because permissions and queues may change while
// the read waits.
func (sr *streamReads) findJob(c *clientConn, x *streamRead) (_ op.TopicID, _ op.Origin, refusal readRefusal) {
	t, hasTopic := sr.view.TopicByName(x.queue)
	g, isQueue := sr.view.DefaultGroup(t.Name)
	job := op.Origin{Group: g.ID, Partition: op.PartitionID(x.job.Partition), Sequence: op.Sequence(x.job.Sequence)}
	switch {
	case !c.may(permission.Publish|seesAllJobs, x.queue), c.hasRotatedKey():
		refusal = readRefusal{wire.CodeNotPermitted, "this user may not read the results of this queue, nor its streams: ask the operator"}
	case !hasTopic:
		refusal = readRefusal{wire.CodeUnknownTopic, "no such queue"}
	case !isQueue:
		refusal = readRefusal{wire.CodeUnknownGroup, "the topic is no queue, and only the jobs of a queue have streams"}
	case x.job.Partition >= t.Partitions, job.Sequence == 0, job.Sequence > sr.view.LastSeq(t.ID, job.Partition),
		!sr.view.IsJobID(sr.conns.jobTag(t.ID), t.ID, x.job):
		refusal = readRefusal{wire.CodeUnknownJob, state.TextWorkflowNoJob}
	}
	return t.ID, job, refusal
}

// recordCache is the part of a Broker that looks a record up in memory alone.
type recordCache interface {
	CachedRecord(topic op.TopicID, part op.PartitionID, seq op.Sequence) (format.Record, Lookup)
}

func (sr *streamReads) readPage(c *clientConn, x *streamRead, topic op.TopicID, job op.Origin) (_ streampage.Page, refusal readRefusal) {
	lookUp := sr.broker.Record
	if cache, ok := sr.broker.(recordCache); ok && !slices.Contains(sr.atDisk, x) {
		lookUp = cache.CachedRecord
	}
	src := streampage.Source{View: sr.view, Now: sr.broker.LogTime(), Wall: uint64(sr.wall), Tag: sr.conns.jobTag(topic)}
	src.LineageSalt = sr.conns.lineageSalt()
	src.Record = func(part op.PartitionID, seq op.Sequence) (format.Record, bool) {
		rec, found := lookUp(topic, part, seq)
		if found != LookupHit && found != LookupPending {
			refusal = readRefusal{wire.CodeInternal, sr.broker.Unreadable(topic, part, seq)}
		}
		return rec, found == LookupHit
	}
	page := streampage.Read(sr.page[:0], &src, job, x.cursor)
	sr.page = page.JSON
	if c.user != nil {
		read := func(part op.PartitionID, seq op.Sequence) (format.Record, bool) {
			rec, ok := src.Record(part, seq)
			page.IsStuck = page.IsStuck || !ok
			return rec, ok
		}
		publisher := func() op.Publisher { return PublisherOf(sr.view, topic, page.Current, read) }
		if why := WhyOutputIsHidden(sr.view, c.user.User, page.Current, publisher); why != "" {
			return page, readRefusal{wire.CodeNotPermitted, why}
		}
	}
	if !page.IsStuck { // report damage only after the client has got all events before it
		return page, readRefusal{}
	}
	return page, refusal
}

// awaitDisk queues a read whose next record is not in memory. At most
// diskReadsMax reads may load records at a time, and the others wait in cold.
func (sr *streamReads) awaitDisk(x *streamRead) {
	switch {
	case slices.Contains(sr.atDisk, x):
		sr.loading.Push(x)
	case len(sr.atDisk) < diskReadsMax:
		sr.atDisk = append(sr.atDisk, x)
		sr.makeReady(x)
	default:
		sr.cold.Push(x)
	}
}

// leaveDisk removes x from the limited set of reads that may load records from
// disk, if it is there. The next read that waits in sr.cold then takes its
// slot.
func (sr *streamReads) leaveDisk(x *streamRead) {
	if i := slices.Index(sr.atDisk, x); i >= 0 {
		sr.atDisk = slices.Delete(sr.atDisk, i, i+1)
		if !sr.cold.Empty() {
			sr.awaitDisk(sr.cold.Pop())
		}
	}
}

// deadline returns when serve has to run next even if no event arrives, or
// clock.Never.
func (sr *streamReads) deadline() clock.Instant {
	switch {
	case !sr.turns.Empty():
		return sr.now
	case !sr.full.Empty():
		return max(sr.now, sr.resumeAt)
	case sr.budgeted.Len() > 0:
		return max(sr.now, sr.budgetsAt)
	}
	return clock.Never
}

// check reports violations of invariant 1 of streamReads to r.
func (sr *streamReads) check(r *invariant.Report) {
	open, busyReaders := 0, 0
	listed := sr.waiting.Len() + sr.unconfirmed.Len() + sr.cold.Len() + sr.loading.Len()
	for _, reader := range sr.readers { // order-free: sums
		open += len(reader.byID)
		listed += reader.ready.Len()
		busyReaders += min(reader.ready.Len(), 1)
	}
	invariant.Recount(r, "reads of streams by connection", open, len(sr.all))
	invariant.Recount(r, "listed reads of streams", listed, len(sr.all))
	invariant.Recount(r, "readers with ready reads", busyReaders, sr.turns.Len()+sr.full.Len())
	r.Require(max(len(sr.readers), len(sr.atDisk)) <= open, "only open reads have a reader or a turn at the disk")
	r.Require(sr.cold.Empty() || len(sr.atDisk) == diskReadsMax, "a read waits for the disk only while all turns are taken")
	r.Require(sr.waiting.Len() == 0 || sr.leader.leading && len(sr.conns.byID) > 0, "reads wait only at a leader, and with a connection")
}

// StreamPage returns the JSON that a read of a stream would get from a state.
// It is for checkers, which supply the records of the job's topic.
func StreamPage(v machine.View, tag wire.JobTag, job op.Origin, cursor string, record func(op.PartitionID, op.Sequence) (format.Record, bool)) []byte {
	after, _ := streampage.ParseCursor([]byte(cursor))
	_, _, now := v.Applied()
	return streampage.Read(nil, &streampage.Source{View: v, Now: now, Tag: tag, Record: record}, job, after).JSON
}
