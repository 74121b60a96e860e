package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// Limits on what a job history keeps, and on how soon it is trimmed.
const (
	keptValueBytes = 4 << 10
	keptFirstRuns  = 5
	// historyTrimTime is how long a new leader may take to trim histories.
	historyTrimTime = 3 * clock.Second
)

// jobHistory checks the job histories that queues keep. It records what clients
// do with each job. After the last restart it reads the histories from the
// store, and compares them with its record. It follows the ops that took
// effect, and requestWatch checks that those match the clients' requests.
type jobHistory struct {
	blindCheck
	applied  firstApplied
	jobs     []*toldJob
	byPlace  map[op.Origin]*toldJob
	lateRuns int // how many of a job's last runs a history shows (the knob late_runs)

	logs     map[uint64][]string     // the job logs that workers sent with acks and nacks, by delivery
	versions map[op.ReceiveID]string // the version that a worker sent with each receive

	earlyLogs map[uint64][]string // the job logs that workers sent with lease extensions, by delivery
	// hadLog records which of two things a leader did first for a run: it
	// confirmed a lease extension that carried a job log (true), or it proposed
	// the end of the run (false).
	hadLog map[runInEpoch]bool
}

// runInEpoch identifies a run of a job under one leader. Only that leader has a
// job log that came with a lease extension.
type runInEpoch struct {
	delivery op.DeliveryID
	epoch    op.Epoch
}

// toldJob is the expected history of a job that was published while its queue
// kept a history.
type toldJob struct {
	op.Origin
	topic machine.TopicView
	// event is the sequence of the history event that records the job's
	// publish. The job is checked only while the broker keeps that event.
	event   op.Sequence
	value   []byte
	details jobDetails
	runs    []toldRun
	isDone  bool
	death   wire.JobReason // why it became a dead letter, if it has
	isReset bool
	isDying bool
}

// jobDetails has the properties of a publish that a history keeps, apart from
// the value.
type jobDetails struct {
	task, key, name, headers string
	size                     uint64
	priority                 wire.Priority
	parent, former           op.Sequence
}

// toldRun is the expected history of one run of a job, that is, of one
// delivery.
type toldRun struct {
	delivery op.DeliveryID
	attempt  uint16
	version  string
	outcome  string // "" until the run has an outcome
	text     string
	isOpen   bool // its worker may still nack it
	returns  int  // how many applied ops have named the delivery, not counting extends
	hasLog   bool // the history must have a job log that came with an extend
}

func (c *jobHistory) started(n *simNode) {
	c.applied.restarted(n)
	if c.byPlace == nil {
		c.lateRuns = int(n.w.Plan.Knob("late_runs"))
		c.byPlace, c.logs, c.versions = map[op.Origin]*toldJob{}, map[uint64][]string{}, map[op.ReceiveID]string{}
		c.earlyLogs, c.hadLog = map[uint64][]string{}, map[runInEpoch]bool{}
	}
}

// onRequest records the job logs and worker versions in a client's frame,
// because the ops do not show them.
func (c *jobHistory) onRequest(f wire.Frame) {
	var receive wire.Receive
	var ack wire.Ack
	var nack wire.Nack
	var delivery uint64
	switch {
	case f.Op == wire.OpSub && receive.Decode(f.Payload) == nil && len(receive.Version) > 0:
		c.versions[op.ReceiveID(receive.ID)] = string(receive.Version)
	case f.Op == wire.OpAck && ack.Decode(f.Payload) == nil && ack.Flags&(wire.FlagAckProgress|wire.FlagAckPoll) == 0:
		delivery = ack.DeliveryID
	case f.Op == wire.OpNack && nack.Decode(f.Payload) == nil:
		delivery = nack.DeliveryID
	}
	if delivery != 0 {
		_, log, _ := wire.CutLog(f.Op, f.Payload)
		c.logs[delivery] = append(c.logs[delivery], string(log))
	}
}

// onExtend records the job log that a worker sends with a lease extension. It
// returns the run to pass to noteFirst, or the zero value if the frame has no
// log.
func (c *jobHistory) onExtend(n *simNode, f wire.Frame, delivery uint64) runInEpoch {
	_, log, _ := wire.CutLog(f.Op, f.Payload)
	if len(log) == 0 {
		return runInEpoch{}
	}
	c.earlyLogs[delivery] = append(c.earlyLogs[delivery], string(log))
	return runInEpoch{op.DeliveryID(delivery), n.process.Epoch()}
}

func (c *jobHistory) noteFirst(run runInEpoch, hadLog bool) {
	if _, isDecided := c.hadLog[run]; !isDecided && run.delivery != 0 {
		c.hadLog[run] = hadLog
	}
}

func (c *jobHistory) opProposed(n *simNode, o *op.Op, _ op.LogMillis) {
	if len(c.jobs) > 0 && o.Kind != op.KindExtend && o.Kind != op.KindDeal {
		c.noteFirst(runInEpoch{o.Delivery, n.process.Epoch()}, false)
	}
}

func (c *jobHistory) opApplied(n *simNode, h *op.Header, o *op.Op, res *machine.Result) {
	if c.applied.isNew(n, h) && res.Code == wire.CodeOK {
		c.follow(n.w, n.process.Machine().View(), h, o, res)
	}
}

// follow updates the expected histories with an op. It must be called exactly
// once for each accepted op of the log.
func (c *jobHistory) follow(w *world, v machine.View, h *op.Header, o *op.Op, res *machine.Result) {
	if a := &res.Append; a.Present && a.Partition < op.ResultsPartition && v.History().Span(a.Topic).IsOn {
		t, _ := v.Topic(a.Topic)
		g, _ := v.DefaultGroup(t.Name)
		j := &toldJob{Origin: op.Origin{Group: g.ID, Partition: a.Partition, Sequence: a.Sequence}, topic: t, event: v.History().Span(t.ID).Last}
		j.value = bytes.Clone(o.Value[:min(len(o.Value), keptValueBytes)])
		j.details = detailsOf(v, o, j.Origin)
		c.jobs, c.byPlace[j.Origin] = append(c.jobs, j), j
	}

	place, delivery := op.Origin{Group: o.Group, Partition: o.Partition, Sequence: o.Sequence}, o.Delivery
	if len(o.Workflow) > 0 {
		place, delivery = o.WorkflowChange().Job, o.WorkflowChange().Delivery
	}
	j := c.byPlace[place]
	if j != nil && o.Kind == op.KindDeadLetter {
		view, _ := v.Job(j.Group, j.Partition, j.Sequence, h.LogTime)
		j.death = view.Reason
	}
	switch {
	case o.Kind == op.KindDeal:
		c.onDeal(w, v, o)
	case o.Kind == op.KindGroupReset:
		for _, j := range c.jobs {
			j.isReset = j.isReset || j.Group == o.Group && j.Partition == o.Partition
		}
	case j != nil && len(j.runs) > 0 && j.runs[len(j.runs)-1].delivery == delivery:
		j.onReceipt(v, o, res)
		// A lease extension may have brought a job log. The leader drops that
		// log at the first op, other than an extend, that names the delivery.
		if r := &j.runs[len(j.runs)-1]; o.Kind != op.KindExtend {
			r.returns++
			r.hasLog = r.returns == 1 && r.outcome != "" && c.hadLog[runInEpoch{delivery, h.Epoch}]
		}
	}
}

func detailsOf(v machine.View, o *op.Op, job op.Origin) jobDetails {
	d := jobDetails{
		task: string(joboption.Task.In(o.Headers)), key: string(o.Key), name: v.Names().Of(job.Group, job.Partition, job.Sequence),
		size: uint64(len(o.Value)), priority: o.Priority,
	}
	if len(op.WithoutLabel(o.Headers)) <= keptValueBytes {
		d.headers = string(o.Headers)
	}
	if parent, ok := v.Workflows().Parent(job); ok {
		d.parent = parent.Job.Sequence
	}
	if o.Origin.Group == job.Group {
		d.former = o.Origin.Sequence
	}
	return d
}

func (c *jobHistory) onDeal(w *world, v machine.View, o *op.Op) {
	for i := range o.Steps() {
		s := o.Step(i)
		j := c.byPlace[op.Origin{Group: o.Group, Partition: s.Partition, Sequence: s.Sequence}]
		if j == nil {
			continue
		}
		switch d, _ := v.Delivery(o.Group, s.Partition, s.Sequence); {
		case d.State == machine.DeliveryDead: // dead_letter_on_receive has made it a dead letter instead of leasing it
			j.isDying = true
		case d.Delivery != o.Delivery+op.DeliveryID(i):
		case s.Action == op.ActionPostpone: // the step uses up a delivery id, but no worker gets the job
			w.Coverage.Reach("sim.history_postponed")
		default:
			version := cmp.Or(c.versions[s.Receive], w.actors.WorkflowVersion(s.Receive))
			j.runs = append(j.runs, toldRun{delivery: d.Delivery, attempt: d.Attempts, version: version, isOpen: true})
		}
	}
}

// onReceipt records the outcome of the job's last run, from an op that names
// that run's delivery.
func (j *toldJob) onReceipt(v machine.View, o *op.Op, res *machine.Result) {
	r := &j.runs[len(j.runs)-1]
	d, lives := v.Delivery(j.Group, j.Partition, j.Sequence)
	var outcome string
	switch {
	case lives && d.State == machine.DeliveryOut, o.Kind == op.KindDeadLetter && o.Cause != op.CauseReject:
		return
	case o.Kind == op.KindAck && !lives:
		outcome = "done"
		j.isDone = true
	case res.Cancelled:
		outcome = "cancelled"
	case o.Kind == op.KindDeadLetter, o.Kind == op.KindNack && o.Reason == op.NackReject:
		outcome = "rejected"
	case !r.isOpen:
		return
	case o.Kind == op.KindExpire:
		outcome = "lease_expired"
	case o.WorkflowChange().Action == op.WorkflowDiverge:
		r.outcome, r.text, r.isOpen = "held", string(o.WorkflowChange().Value), false
		return
	case res.Workflow.Suspended, o.Kind == op.KindAck: // an ack that leaves the job alive has restarted it
		outcome = "suspended"
	case o.Kind != op.KindNack:
		return
	case o.Reason >= op.NackUnseen:
		r.isOpen = false
		return
	case o.Reason == op.NackRelease || res.Spared:
		outcome = "released"
	default:
		outcome = "failed"
	}
	// A nack has no effect on a job that already waits for its dead letter.
	if o.Kind == op.KindNack && j.isDying {
		return
	}
	j.isDying = lives && d.State == machine.DeliveryDead
	r.outcome, r.text = outcome, string(o.Text)
	r.isOpen = o.Kind == op.KindExpire
}

// judge reads the stored histories, and checks their size and content. It runs
// at the end of a run, while the leader serves.
func (c *jobHistory) judge(w *world) {
	if len(c.jobs) == 0 || w.Waived(PropertyJobHistory, "a history is whole", w.model.IfLoss(), w.model.ifRolledBack(), w.model.IfUnrepaired()) {
		return
	}
	w.runUntil(w.Now.Add(historyTrimTime), func() bool { return false })
	events, size := readHistories(w)
	if w.Stopped {
		return
	}
	if most := w.Plan.Knob("history_bytes"); most > 0 && size > most {
		w.Fail(PropertyHistoryBytes, "the histories have %d bytes, and may have %d", size, most)
		return
	}
	c.compareAll(w, w.leader.process.Machine().View(), events)
}

func (c *jobHistory) compareAll(w *world, v machine.View, events map[eventPlace][]byte) {
	for _, j := range c.jobs {
		if t, _ := v.Topic(j.topic.ID); t.Serial != j.topic.Serial || j.isReset ||
			j.event < v.History().Span(t.ID).First || !v.Erasures().IsKept(t.ID, op.HistoryPartition, j.event) {
			continue
		}
		w.Coverage.Reach("sim.history_compared")
		if problem := c.compare(w, v, j, events); problem != "" {
			w.Fail(PropertyJobHistory, "the history of %s, partition %d, job %d: %s", j.topic.Name, j.Partition, j.Sequence, problem)
			return
		}
	}
}

type eventPlace struct {
	topic op.TopicID
	at    op.Sequence
}

// readHistories returns all history events that the leader stores, and their
// total size in bytes.
func readHistories(w *world) (events map[eventPlace][]byte, size int64) {
	events = map[eventPlace][]byte{}
	var missing eventPlace
	// Time passes during a disk read, so repeat until a whole pass needs no
	// read.
	for end := w.Now.Add(readMax); w.Now < end && w.runUntil(end, func() bool { return w.leader.serving() }); {
		if size, missing = addEventsInMemory(w.leader, events); missing.at == 0 {
			return events, size
		}
		// A record that is larger than the cache stays in memory only during
		// the turn in which its read completes. So it can be fetched only with
		// a query.
		t, _ := w.leader.process.Machine().View().Topic(missing.topic)
		id, isAnswered := w.leader.query(query.New(inspect.Event{In: inspect.In{Topic: t.Name}, At: missing.at})), false
		events[missing] = nil
		w.onAnswer = func(a *query.Reply) {
			if a.ID == id {
				isAnswered, events[missing] = true, query.AnswerOf[[]byte](a)
			}
		}
		w.runUntil(end, func() bool { return isAnswered })
	}
	if !w.Stopped {
		w.failStuck(fmt.Sprintf("the event %+v of a history cannot be read", missing))
	}
	return events, size
}

// addEventsInMemory copies history events from the node's memory into events,
// and returns the total size of all events. If an event must first be read from
// disk, it stops and returns that event's position as missing.
func addEventsInMemory(n *simNode, events map[eventPlace][]byte) (size int64, missing eventPlace) {
	v := n.process.Machine().View()
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		for at := v.FirstSeq(t.ID, op.HistoryPartition); at <= v.LastSeq(t.ID, op.HistoryPartition); at = v.Retention().NextKept(t.ID, op.HistoryPartition, at+1) {
			place := eventPlace{t.ID, at}
			if events[place] == nil {
				rec, found := n.process.Record(t.ID, op.HistoryPartition, at)
				if found != session.LookupHit {
					return 0, place
				}
				events[place] = bytes.Clone(rec.Value)
			}
			size += int64(format.RecordHeaderSize + len(events[place]))
		}
	}
	return size, eventPlace{}
}

// compare looks up j in the stored history, and returns a description of the
// first difference from the expected history, or "".
func (c *jobHistory) compare(w *world, v machine.View, j *toldJob, events map[eventPlace][]byte) string {
	l := v.History().Entry(j.topic.ID, j.Partition, j.Sequence).Lookup()
	for first := v.History().Span(j.topic.ID).First; l.Next(first) != 0; {
		if older := v.Erasures().Bridge(j.topic.ID, op.HistoryPartition, l.Next(first)); older != l.Next(first) {
			l.Skip(older)
		} else if !l.Take(events[eventPlace{j.topic.ID, l.Next(first)}]) {
			return "a link leads to no event"
		}
	}
	now, _ := v.Job(j.Group, j.Partition, j.Sequence, 0)
	switch {
	case l.Job == nil || !bytes.Equal(l.Job.Job.Value, j.value):
		return "its value is missing or wrong"
	case l.HasEnded && l.End == nil:
		return "its end is missing"
	case l.End != nil && now.State != wire.JobForgotten && l.End.End.State != now.State:
		return fmt.Sprintf("it is %v, and not %v", now.State, l.End.End.State)
	case l.End != nil && j.isDone && l.End.End.State != wire.JobDone,
		l.End != nil && j.death != 0 && l.End.End.State == wire.JobDead && l.End.End.Reason != j.death:
		return fmt.Sprintf("it has the end %+v; acknowledged: %t, the reason of its death: %q", l.End.End, j.isDone, j.death)
	case l.Running != nil:
		return ""
	}
	kept := &l.Job.Job
	details := jobDetails{
		task: string(l.Job.Task), key: string(kept.Key), name: string(kept.Name), headers: string(kept.Headers),
		size: kept.Size, priority: kept.Priority, parent: kept.Parent.Sequence, former: kept.Former.Sequence,
	}
	if l.Job.At > j.event { // a later start has recorded the job again, and these fields may have changed by then
		details.name, details.parent, details.former = j.details.name, j.details.parent, j.details.former
	}
	if details != j.details {
		return fmt.Sprintf("it has %+v, and was published with %+v", details, j.details)
	}

	runs := j.endedRuns()
	if l.Runs != uint64(len(runs)) || len(l.Found) != min(len(runs), keptFirstRuns+c.lateRuns) {
		return fmt.Sprintf("it counts %d runs and shows %d, but they were %+v", l.Runs, len(l.Found), runs)
	}
	for _, f := range l.Found {
		got, want := &f.Run, runs[f.Run.Number-1]
		logs := c.logs[uint64(want.delivery)]
		hasOwnLog := len(logs) > 0 && (want.outcome == "done" || want.text != "")
		// A reject waits for a disk read, and an extend may bring another job
		// log in the meantime.
		if !hasOwnLog || slices.Contains(logs, "") || want.outcome == "rejected" || want.outcome == "cancelled" {
			logs = slices.Concat(logs, c.earlyLogs[uint64(want.delivery)])
		}
		logs = slices.Concat(logs, w.actors.ShopLogs(want.delivery)) // onRequest does not see the shop's frames
		switch {
		case got.Outcome.String() != want.outcome, want.text != "" && string(got.Error) != want.text:
			return fmt.Sprintf("run %d is %v with the error %q, but was %+v", got.Number, got.Outcome, got.Error, want)
		case (hasOwnLog || len(got.Log) > 0) && !slices.Contains(logs, string(got.Log)), want.hasLog && len(got.Log) == 0:
			return fmt.Sprintf("run %d has the log %q, and its worker has sent %q", got.Number, got.Log, logs)
		case got.Attempt != want.attempt, got.Started == 0, len(f.Task) > 0 && string(f.Task) != j.details.task:
			return fmt.Sprintf("run %d is attempt %d of the task %q, begun at %d, but was %+v", got.Number, got.Attempt, f.Task, got.Started, want)
		case string(got.Version) != want.version:
			return fmt.Sprintf("run %d has the version %q, but was %+v", got.Number, got.Version, want)
		}
	}
	return ""
}

// endedRuns returns the runs that the job's history must show. The job must not
// be running.
func (j *toldJob) endedRuns() (runs []toldRun) {
	for _, r := range j.runs {
		if r.outcome == "" && r.isOpen { // a purge of the queue has ended this run
			r.outcome = "cancelled"
		}
		if r.outcome != "" {
			runs = append(runs, r)
		}
	}
	return runs
}
