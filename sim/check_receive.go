package sim

import (
	"cmp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/actor"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/queue"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/multireceive"
)

// receiveWatch records the history of the plan's queues from the frames that a
// node reads and sends. That is what a client would see without network delay.
// Recording at the node covers every kind of client, and gives the tightest
// time intervals.
//
// It also checks that receives follow the protocol, and that no receive waits
// for too long.
type receiveWatch struct {
	blindCheck
	w     *world
	n     *simNode
	conns []*jobConn // in the order in which they were opened

	multiLeases map[op.ReceiveID]multiLease // for each receive on several queues that this node has read

	checkAt clock.Instant // when to search for overdue work next, if no op is applied before then
	checked op.Number     // the last applied op at the previous search
}

// jobConn tracks the pending requests and receives of one client connection.
type jobConn struct {
	id       net.ConnID
	remote   string
	reader   wire.FrameReader
	broken   bool // it has sent a malformed frame
	requests queue.FIFO[jobRequest]
	receives []*openReceive        // oldest first
	passed   map[workerOfQueue]int // consecutive receives that have skipped a queue with a ready job
}

// jobRequest is an unanswered request: a publish (enqueue), a call with a
// receipt, or a receive. enqueue and call are indexes into the history's
// Enqueues and Calls. They count from 1, and 0 means none.
type jobRequest struct {
	enqueue, call int
	receive       *openReceive
	logOf         runInEpoch // the run whose job log an extend carries, or the zero value
}

// openReceive is a receive that has not ended.
type openReceive struct {
	index    int // its index in the history's Receives
	id       uint64
	max      int
	ahead    int    // how many jobs it may prefetch in addition to max
	settings string // its group's settings when the receive was read; set only if it prefetches
	flags    uint16
	worker   string
	multi    *openMulti // the receive on several queues that this is an entry of, or nil
	accepted bool       // the node has answered it with OK
	ending   bool       // the node has read a cancel or a repeat of it
	deposed  bool       // a later leader was already serving when the node read it
	brought  int        // how many MSGs it has received

	reviewAt clock.Instant // when the node must have noticed that the worker's probation is over, or 0

	// If a job was ready when the receive was read, ready is that job, and
	// changes is the value of queueGroup.changes at that time.
	ready   checker.Job
	changes int
}

func (r *receiveWatch) started(n *simNode) { *r = receiveWatch{w: n.w, n: n} }

func (r *receiveWatch) conn(id net.ConnID) *jobConn {
	for _, c := range r.conns {
		if c.id == id {
			return c
		}
	}
	return nil
}

func (r *receiveWatch) forget(id net.ConnID) {
	r.conns = slices.DeleteFunc(r.conns, func(c *jobConn) bool { return c.id == id })
}

func (r *receiveWatch) beforeTurn(n *simNode, _ clock.Reading) {
	for i := range n.inputs {
		switch e := &n.inputs[i].Net; {
		case n.inputs[i].Kind != node.InputNet:
		case e.Kind == net.EventOpened && strings.HasPrefix(e.Remote, actor.WorkflowHost): // workflows use none of the plan's queues
		case e.Kind == net.EventOpened && e.Plane == net.PlaneClient:
			r.conns = append(r.conns, &jobConn{id: e.Conn, remote: e.Remote, reader: wire.FrameReader{FromClient: true}})
		case e.Kind == net.EventClosed:
			r.forget(e.Conn)
		case e.Kind == net.EventBytes:
			if c := r.conn(e.Conn); c != nil && !c.broken {
				r.read(c, e.Data)
			}
		}
	}
}

func (r *receiveWatch) afterEffects(_ *simNode, reqs []net.Request, _ []disk.Request) {
	for i := range reqs {
		if kind := reqs[i].Kind; kind == net.RequestClose || kind == net.RequestAbort {
			r.forget(reqs[i].Conn)
		}
	}
}

func (r *receiveWatch) read(c *jobConn, data []byte) {
	c.reader.Feed(data)
	for {
		f, ok, err := c.reader.Next()
		if c.broken = err != nil; c.broken || !ok {
			return
		}
		if f.Op != wire.OpOK && f.Op != wire.OpErr {
			c.requests.Push(r.onRequest(c, f))
		}
	}
}

func (r *receiveWatch) onRequest(c *jobConn, f wire.Frame) jobRequest {
	var (
		pub     wire.Pub
		receive wire.Receive
		ack     wire.Ack
		nack    wire.Nack
	)
	r.w.jobHistory.onRequest(f)
	switch {
	case f.Op == wire.OpPub && pub.Decode(f.Payload) == nil:
		return jobRequest{enqueue: r.onPub(&pub)}
	case f.Op == wire.OpSub && receive.Decode(f.Payload) == nil:
		if multireceive.Has(&receive) {
			return jobRequest{receive: r.onMulti(c, &receive, f.Payload)}
		}
		return jobRequest{receive: r.onReceive(c, &receive)}
	case f.Op == wire.OpAck && ack.Decode(f.Payload) == nil && ack.Flags&(wire.FlagAckReceipt|wire.FlagAckPoll) == wire.FlagAckReceipt:
		if ack.Flags&wire.FlagAckProgress == 0 {
			r.w.requests.onAck(ack.Receipt())
			return r.addCall(checker.ReceiptAck, ack.Receipt(), 0)
		}
		var lease checker.Time
		if t := r.w.queues.topics[op.TopicID(ack.TopicID)]; t != nil {
			lease = leaseOf(t.Queue, ack.LeaseMillis)
		}
		r.w.requests.onExtend(ack.Receipt(), clock.Duration(lease))
		q := r.addCall(checker.ReceiptExtend, ack.Receipt(), lease)
		q.logOf = r.w.jobHistory.onExtend(r.n, f, ack.DeliveryID)
		return q
	case f.Op == wire.OpNack && nack.Decode(f.Payload) == nil && nack.Flags&wire.FlagNackReceipt != 0:
		r.w.requests.onNack(&nack)
		if nack.Reason == wire.NackReject {
			return r.addCall(checker.ReceiptReject, nack.Receipt(), 0)
		}
		return r.addCall(checker.ReceiptNack, nack.Receipt(), millis(nack.DelayMs))
	}
	return jobRequest{}
}

func millis(n uint32) checker.Time { return checker.Time(n) * checker.Time(clock.Millisecond) }

func leaseOf(q *stage.Queue, asked uint32) checker.Time {
	if asked == wire.LeaseOfGroup {
		return checker.Time(q.Lease)
	}
	return millis(asked)
}

// A retry id never matches another kind of message id, so the history stores it
// with a prefix. Its dedup window equals machine.RetryIDMillis.
const (
	retryIDPrefix = "retry "
	retryIDWindow = 2 * clock.Minute
)

func (r *receiveWatch) onPub(m *wire.Pub) int {
	i := slices.IndexFunc(r.w.Queues, func(q *stage.Queue) bool { return q.Ready && q.TopicID == m.TopicID })
	if i < 0 {
		return 0
	}
	q, h := r.w.Queues[i], &r.w.Rec.Jobs
	id, window := string(m.ID), q.Span("dedup_window")
	if m.Flags&wire.FlagPubRetryID != 0 {
		id, window = retryIDPrefix+id, retryIDWindow
	}
	delay := millis(m.DelayMillis)
	if m.At != 0 { // a node's wall clock may be behind, so even a time in the past may delay the job
		delay = max(checker.Time(int64(m.At)-int64(r.w.TrueWall())-1)*millis(1), 1)
	}
	h.Enqueues = append(h.Enqueues, checker.Enqueue{
		Topic: q.Name, Payload: stage.Identity(m.Key, m.Value), Key: string(m.Key), Delay: delay, Partition: m.Partition,
		Name: string(m.Name), ID: id, Window: checker.Time(window), Call: checker.Time(r.w.Now), Return: checker.Forever,
	})
	return len(h.Enqueues)
}

func (r *receiveWatch) addCall(kind checker.ReceiptKind, receipt wire.Receipt, length checker.Time) jobRequest {
	h := &r.w.Rec.Jobs
	h.Calls = append(h.Calls, checker.ReceiptCall{Kind: kind, Receipt: receipt, Length: length, Call: checker.Time(r.w.Now), Return: checker.Forever})
	return jobRequest{call: len(h.Calls)}
}

func (r *receiveWatch) onReceive(c *jobConn, m *wire.Receive) *openReceive {
	if r.w.Queue(string(m.Topic)) == nil {
		return nil
	}
	r.markEnding(m.ID)
	if m.Flags&wire.FlagReceiveCancel != 0 {
		return nil
	}
	return r.open(c, m)
}

// markEnding marks all open receives with the given id as ending, because the
// node has read a cancel or a repeat of them.
func (r *receiveWatch) markEnding(id uint64) {
	for _, c := range r.conns {
		for _, o := range c.receives {
			o.ending = o.ending || o.id == id
		}
	}
}

// open records a new receive. It returns nil if the topic is not one of the
// plan's queues.
func (r *receiveWatch) open(c *jobConn, m *wire.Receive) *openReceive {
	q, h := r.w.Queue(string(m.Topic)), &r.w.Rec.Jobs
	if q == nil {
		return nil
	}
	x := &openReceive{index: len(h.Receives), id: m.ID, max: int(m.MaxMsgs), ahead: int(m.Ahead), flags: m.Flags, worker: c.workerOf(m)}
	h.Receives = append(h.Receives, checker.Receive{
		Topic: q.Name, Group: string(m.Group), Worker: x.worker, ID: m.ID, Lease: leaseOf(q, m.LeaseMillis),
		Call: checker.Time(r.w.Now), Return: checker.Forever,
	})
	if x.flags&wire.FlagReceiveWait == 0 {
		x.ready, x.changes = r.readyFor(x)
		x.deposed = r.n.isDeposed()
	}
	if x.ahead > 0 {
		x.settings = r.groupOf(x).describeSettings()
	}
	c.receives = append(c.receives, x)
	return x
}

func (r *receiveWatch) frameSent(_ *simNode, id net.ConnID, f wire.Frame) {
	var (
		ok      wire.OK
		refusal wire.Err
		msg     wire.Msg
		end     wire.ReceiveEnd
		entry   multireceive.Notice
	)
	switch c := r.conn(id); {
	case c == nil:
	case f.Op == wire.OpOK && ok.Decode(f.Payload) == nil:
		r.onAnswer(c, wire.CodeOK, ok.Result, "")
	case f.Op == wire.OpErr && refusal.DecodeTailed(f.Payload) == nil && refusal.RequestOp != wire.OpNone:
		r.onAnswer(c, refusal.Code, nil, string(refusal.Message))
	case f.Op == wire.OpMsg && wire.IsSharedMsg(f.Payload) && msg.Decode(f.Payload) == nil:
		r.onMsg(c, &msg)
	case f.Op == wire.OpNotice && end.Decode(f.Payload) == nil:
		r.onEnd(c, &end)
	case f.Op == wire.OpNotice && entry.Decode(f.Payload) == nil:
		r.onEntryNotice(c, &entry)
	}
}

func (r *receiveWatch) onAnswer(c *jobConn, code wire.Code, result []byte, text string) {
	if c.requests.Len() == 0 {
		return
	}
	h, outcome, returned := &r.w.Rec.Jobs, checker.OK, checker.Time(r.w.Now)
	if info, _ := code.Info(); code != wire.CodeOK && code != wire.CodeJobCancelled { // JOB_CANCELLED still extends the lease
		outcome = checker.Refused
		if info.Outcome == wire.OutcomeUnknown {
			outcome, returned = checker.Unknown, checker.Forever
		}
	}
	switch q := c.requests.Pop(); {
	case q.call > 0:
		call := &h.Calls[q.call-1]
		call.Outcome, call.Code, call.Return = outcome, code, returned
		if code == wire.CodeOK {
			r.w.jobHistory.noteFirst(q.logOf, true)
		}
	case q.enqueue > 0:
		e := &h.Enqueues[q.enqueue-1]
		e.Outcome, e.Return = outcome, returned
		r.addResult(e, result)
		if strings.HasPrefix(e.ID, retryIDPrefix) {
			r.checkRetryID(e, text)
		}
	case q.receive != nil && code == wire.CodeOK:
		for _, x := range q.receive.withSiblings() {
			x.accepted = true
		}
	case q.receive != nil:
		r.onRefused(q.receive.id, code)
		c.close(q.receive)
	}
}

// close forgets a receive with all its entries.
func (c *jobConn) close(x *openReceive) {
	c.receives = slices.DeleteFunc(c.receives, func(o *openReceive) bool { return o == x || x.multi != nil && o.multi == x.multi })
}

func (r *receiveWatch) addResult(e *checker.Enqueue, result []byte) {
	var res wire.PubResult
	if res.Decode(result, true) != nil && res.Decode(result, false) != nil {
		return
	}
	e.Sequence, e.Deduplicated = res.Sequence, res.ResultFlags&wire.ResultDeduplicated != 0
	if res.HasPartition {
		e.Partition = res.Partition
	}
	if e.Deduplicated && e.ID != "" {
		r.w.Coverage.Reach("sim.id_deduplicated")
	}
}

// checkRetryID checks that a publish with a retry id is not rejected because of
// max_message_ids. Other limits use the same error code, so it inspects
// refusal, the error's text.
func (r *receiveWatch) checkRetryID(e *checker.Enqueue, refusal string) {
	if e.Deduplicated {
		r.w.Coverage.Reach("sim.retry_id_deduplicated")
	}
	if strings.Contains(refusal, "max_message_ids") {
		r.w.Fail(PropertyRetryID, "a publish to %s with the id %q is refused: %s", e.Topic, e.ID, refusal)
	}
}

// find returns the open receive of c with the given id. If there is none, it
// fails the run and returns nil.
func (r *receiveWatch) find(c *jobConn, id uint64) *openReceive {
	if i := slices.IndexFunc(c.receives, func(o *openReceive) bool { return o.id == id }); i >= 0 {
		return c.receives[i]
	}
	r.w.Fail(PropertyProtocol, "the node sends a MSG or an end for the receive %x, which is not open", id)
	return nil
}

func (r *receiveWatch) onMsg(c *jobConn, m *wire.Msg) {
	x, h := r.find(c, m.OwnershipEpoch), &r.w.Rec.Jobs
	if x != nil && x.multi != nil {
		x = r.entryOf(c, x.multi, m)
	}
	if x == nil {
		return
	}
	l := checker.Lease{
		Receive: x.index, Receipt: m.Receipt(wire.ClusterTag(r.w.ClusterID)),
		Payload: stage.Identity(m.Key, m.Value), Key: string(m.Key), Attempt: m.Attempt, At: checker.Time(r.w.Now),
	}
	earlier := h.Leases[len(h.Leases)-min(x.brought, len(h.Leases)):]
	asked := &h.Receives[x.index]
	sameRun := func(o checker.Lease) bool { return o.Receive == x.index && o.Key == l.Key }
	inRun := l.Key != "" && r.w.Queue(asked.Topic).ByKey && slices.ContainsFunc(earlier, sameRun)
	x.brought++
	r.checkHolding(x, m)
	if most := x.max + x.ahead; x.brought > most && most > 0 || inRun && x.flags&wire.FlagReceiveKeyRuns == 0 {
		r.w.Note(PropertyPullLimits, "the receive %x for %d jobs gets %d; in a run of a key: %t", x.id, most, x.brought, inRun)
	}
	if millis(m.LeaseMillis) != asked.Lease {
		r.w.Note(PropertySettings, "delivery %x has a lease of %d ms, and its receive has asked for %d ms",
			m.DeliveryID, m.LeaseMillis, clock.Duration(asked.Lease).Millis())
	}
	h.Leases = append(h.Leases, l)
}

func (r *receiveWatch) onEnd(c *jobConn, m *wire.ReceiveEnd) {
	x := r.find(c, m.ID)
	if x == nil {
		return
	}
	c.close(x)
	if m.Code != wire.CodeOK {
		r.onRefused(x.id, m.Code)
		return // a dispatch batch for the receive may still commit, so the history leaves its outcome unknown
	}
	var paused waiver.Reason // probation in any one entry can end the whole receive
	for _, e := range x.withSiblings() {
		if e.deposed {
			paused = cmp.Or(paused, r.ifOnProbation(e, checker.Job{}))
		}
	}
	for _, e := range x.withSiblings() {
		r.checkEnd(e, paused)
	}
}

// checkEnd checks a receive, or one entry of it, that has ended without an
// error. It must not be empty if a job was ready, or if the node was deposed.
func (r *receiveWatch) checkEnd(x *openReceive, paused waiver.Reason) {
	r.w.Rec.Jobs.Receives[x.index].Return = checker.Time(r.w.Now)
	switch {
	case x.brought > 0 || x.ending || x.multi != nil && x.multi.served != nil:
	case x.deposed && x.max > 0 && !r.w.Waived(PropertyDeposed, "a deposed leader ends no receive empty", r.w.model.IfLoss(), paused):
		r.w.Note(PropertyDeposed, "%s was deposed when it read the receive %x, and ends it empty", r.n.net.Name(), x.id)
	case x.ready.Sequence != 0:
		r.checkEmptyEnd(x)
		r.onHeldBack(x)
	case r.n != r.w.leader: // the node was deposed after it had read the receive
		r.onHeldBack(x)
	case r.w.Waived(PropertyWorkerIdle, "an empty receive tells of the jobs that wait for a limit", r.ifOnProbation(x, checker.Job{})):
		r.onHeldBack(x)
	}
}

// searchEvery is how often the search for late work runs while a node applies
// no ops.
const searchEvery = 200 * clock.Millisecond

// afterTurn checks an idle leader, which has no pending ops. No receive may
// wait while a job is ready, and no lease may be long overdue.
func (r *receiveWatch) afterTurn(n *simNode) {
	l := &n.late
	if n != r.w.leader || !l.served || l.unfinished || l.stop.begun || n.process.Pending() > 0 {
		return
	}
	if n.process.Applied() == r.checked && r.w.Now < r.checkAt {
		return
	}
	r.checked, r.checkAt = n.process.Applied(), r.w.Now.Add(searchEvery)
	if r.w.Waived(PropertyReceiverWaits, "an idle leader owes its queues nothing", r.w.queues.ifElsewhere(n)) {
		return
	}
	r.checkDeadlines()
	r.checkIndexes()
	var idle []*checker.Receive // one receive of each group that was found to have no ready job
	for _, c := range r.conns {
		for _, x := range c.receives {
			asked := &r.w.Rec.Jobs.Receives[x.index]
			sameGroup := func(o *checker.Receive) bool { return o.Topic == asked.Topic && o.Group == asked.Group }
			if !x.accepted || x.ending || x.max == 0 || slices.ContainsFunc(idle, sameGroup) {
				continue
			}
			if job, _ := r.readyFor(x); job.Sequence != 0 {
				r.checkWait(c, x, job)
			} else {
				idle = append(idle, asked)
			}
		}
	}
}

// readyFor returns a job that the receive x could get, and the current value of
// its group's change counter. The job's sequence is 0 if there is no such job.
// A job that became due after the last op is returned only once lateMax has
// passed.
func (r *receiveWatch) readyFor(x *openReceive) (checker.Job, int) {
	asked := &r.w.Rec.Jobs.Receives[x.index]
	g := r.w.queues.sharedGroup(r.n, asked.Topic, asked.Group)
	if g == nil || x.max == 0 || !r.n.serving() {
		return checker.Job{}, 0
	}
	v := r.n.process.Machine().View()
	_, _, at := v.Applied()
	at = max(at, 1) - 1 // log time is rounded down, so a timer may end anywhere within its millisecond
	at += op.LogMillis(max(r.n.late.mono.Sub(r.n.late.appliedAt)-lateMax, 0).Millis())
	for _, model := range g.models {
		seq := model.ready(at, v.Delays().Downtime())
		// Check again at the leader's current time. A job that has come due in
		// the meantime may be blocked by another job with its name, and then
		// blocks all jobs of its key.
		if seq == 0 || model.ready(max(at, r.n.late.leaderTime(v))+1, v.Delays().Downtime()) == 0 {
			continue
		}
		if !r.w.Waived(PropertyReceiverWaits, "a delayed job holds no other back", model.ifCannotDefer(v, seq, at)) {
			return g.job(model.partition, seq), g.changes
		}
	}
	return checker.Job{}, g.changes
}

// holdsJobsBack is the set of troubles during which a node need not dispatch a
// ready job.
const holdsJobsBack = stage.Unreadable | stage.LowOutput | stage.LowMemory | stage.Refusing

// checkWait checks a receive that waits although a job is ready.
func (r *receiveWatch) checkWait(c *jobConn, x *openReceive, job checker.Job) {
	l := &r.n.late
	full := l.ifUnread(l.conn(c.id), stage.Resume)
	if !r.w.Waived(PropertyReceiverWaits, "no receive waits beside a job", r.n.health.If(holdsJobsBack), l.ifReading(), full, r.ifOnProbation(x, job)) {
		r.w.Fail(PropertyReceiverWaits, "the receive %x waits, and %v is ready", x.id, job)
	}
}

// checkEmptyEnd checks a receive that did not wait and got nothing, though a
// job was ready when it was read.
func (r *receiveWatch) checkEmptyEnd(x *openReceive) {
	_, changes := r.readyFor(x)
	taken := waiver.When(changes != x.changes || r.n.process.Pending() > 0, "another receive may have got the job")
	if !r.w.Waived(PropertyReceiverWaits, "a receive ends empty only if nothing is ready", r.n.health.If(holdsJobsBack), taken, r.ifOnProbation(x, x.ready)) {
		r.w.Fail(PropertyReceiverWaits, "the receive %x ends empty, and %v is ready", x.id, x.ready)
	}
}

// onHeldBack is called when a receive was allowed to end empty although a job
// may have been ready. The worker cannot know of that job, so the checks of
// workers treat the group's jobs as ready only from now on.
func (r *receiveWatch) onHeldBack(x *openReceive) {
	asked := &r.w.Rec.Jobs.Receives[x.index]
	since := r.w.Queue(asked.Topic).ReadySince
	for job := range since { // order-free: each entry is updated independently
		if job.Group == asked.Group {
			since[job] = r.w.Now
		}
	}
}

// slowSlackMax is how late a lease may expire while commits are slow
// (queues.md, "The clock of leases"), plus a margin.
const slowSlackMax op.LogMillis = 2250

// checkDeadlines looks for leases that should have expired.
func (r *receiveWatch) checkDeadlines() {
	l, q := &r.n.late, &r.w.queues
	now := l.logTime(r.n.process.Machine().View())
	for _, model := range q.models {
		for i, j := range model.jobs {
			overdue := j.state == jobInFlight && max(j.until, j.grace)+op.LogMillis(lateMax.Millis()) < now
			if overdue && !r.w.Waived(PropertyLate, "a lease of a shared group expires in time",
				waiver.When(now < max(j.until, j.grace)+slowSlackMax, l.health.If(stage.SlowCommit)), l.health.If(stage.Scarce|stage.Refusing),
				waiver.When(now < max(j.until, j.grace)+slowSlackMax+op.LogMillis(heldMax.Millis()), l.ifFramesHeld()),
			) {
				model.fail(PropertyLate, i, "its lease ended %d ms ago, and it is still in flight", now-j.until)
			}
		}
	}
}

// ifFramesHeld waives a check if the node has recently postponed a client's
// frames, behind a slow commit or a flood of publishes. Those frames may
// include a lease renewal.
func (l *lateWatch) ifFramesHeld() waiver.Reason {
	isSlow := l.health.If(stage.SlowCommit) != ""
	wasHeld := func(c *lateConn) bool {
		return isSlow && l.leaseNow.Sub(c.heldAt) < lateMax || l.leaseNow.Sub(c.floodAt) < lateMax
	}
	return waiver.When(slices.ContainsFunc(l.conns, wasHeld), "a renewal may have been held back")
}

// checkIndexes checks that an idle leader has indexed all jobs that its memory
// budget allows. This ensures that the waiver for a lagging index cannot apply
// forever.
func (r *receiveWatch) checkIndexes() {
	q := &r.w.queues
	for _, m := range q.models {
		if m.lacksIndex && !m.isOverBudget() && !r.w.Waived(PropertyPriority, "the index catches up", r.n.health.If(holdsJobsBack), r.n.late.ifReading()) {
			m.fail(PropertyPriority, int(m.next)-1, "the leader has no work, and has not indexed all jobs of the partition")
		}
	}
}
