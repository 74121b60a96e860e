package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/wire"
)

// jobProducer is a producer of an application. It publishes the jobs of one
// plan event, and is then closed.
type jobProducer struct {
	app   *application
	spec  *plan.Event
	queue *stage.Queue
	rand  *prng.Rand

	handle     core.Handle // 0 while the library's producer is not open
	ready      bool
	left       int64
	unanswered int
	resumeAt   clock.Instant
}

// act publishes what is due. It reports whether the producer is done.
func (p *jobProducer) act() (done bool) {
	a := p.app
	if p.handle == 0 && p.queue.Ready && p.left > 0 {
		p.handle = a.newHandle()
		a.queueInput(core.Input{Kind: core.InputProducer, Handle: p.handle, Topic: p.queue.Name,
			Producer: &core.ProducerOptions{Plain: p.spec.On("plain"), Queue: p.rand.Bool(500)}})
	}
	for p.ready && p.left > 0 && (p.resumeAt <= a.w.Now || a.w.Quiesced) {
		p.publish()
		p.resumeAt = a.w.Now.Add(p.spec.Span("gap"))
	}
	if p.ready && p.left > 0 {
		a.deadline = min(a.deadline, p.resumeAt)
	}

	// Sometimes close the producer while publishes are still in flight.
	done = p.left == 0 && (p.unanswered == 0 || a.w.actsAtRandom(p.rand))
	if done && p.handle != 0 {
		a.queueInput(core.Input{Kind: core.InputCloseProducer, Handle: p.handle})
	}
	return done
}

func (p *jobProducer) publish() {
	a, e, r := p.app, p.spec, p.rand
	in := core.Input{Kind: core.InputPublish, Handle: p.handle, Partition: core.AnyPartition, Value: stage.Content(a.w.Rec.NextMessage(), int(e.Int("size")))}
	if keys := int(e.Int("keys")); keys > 0 {
		in.Key = a.w.vary(r, fmt.Appendf(nil, "k%d", r.Intn(keys)))
	}
	if ids := int(e.Int("ids")); ids > 0 {
		in.ID = a.w.vary(r, fmt.Appendf(nil, "id%d", r.Intn(ids)))
		in.RetryID = e.On("retry_ids") && in.ID != nil
	}
	if origin := e.Int("forged_origin"); origin >= 0 {
		in.Headers = wire.AppendHeader(nil, wire.HeaderTopic, stage.QueueName(origin))
	}
	if r.Bool(int(e.Int("delayed"))) {
		in.Delay = clock.Duration(r.Range(1, max(e.Span("delay").Millis(), 1))) * clock.Millisecond
		if e.On("timed") {
			in.At = a.w.TrueWall() + clock.WallMillis(in.Delay.Millis()+1)
		}
	}
	if r.Bool(int(e.Int("poison"))) {
		a.w.Rec.Jobs.Poisons = append(a.w.Rec.Jobs.Poisons, stage.Identity(in.Key, in.Value))
	}
	if names := int(e.Int("names")); names > 0 {
		in.Name = a.w.vary(r, fmt.Appendf(nil, "name of job %d", r.Intn(names)))
		in.Replace = r.Bool(int(e.Int("replace"))) && in.Name != nil
	}
	in.Priority = p.drawPriority()
	job := p.jobOf(&in)
	job.Options = p.drawOptions()
	if task := job.Options.Task; in.ID != nil { // an id belongs to its task, and package checker knows only ids
		in.ID = append(in.ID, task...)
	}
	job.Options.Shares = in.Name != nil && job.Options.Task != ""
	if most := p.queue.Int("cost"); most > 0 {
		job.Options.Cost = max(p.rand.ForkN("cost", uint64(p.left)).Range(-most, most), 0)
	}
	in.Headers = append(job.Options.Headers(), in.Headers...)
	a.w.Jobs[stage.Identity(in.Key, in.Value)] = job
	p.left--
	p.unanswered++
	in.Ref = a.w.publishes.onCall(p, &in)
	a.queueInput(in)

	if a.w.actsAtRandom(r) {
		cancel := core.Input{Kind: core.InputCancel, Handle: p.handle, Ref: in.Ref}
		a.after([...]clock.Duration{0, clock.Millisecond, clock.Second}[r.Intn(3)], func() { a.queueInput(cancel) })
	}
}

// jobOf returns the settings that the publish in requests for its job, so that
// the models can compare them with the log.
func (p *jobProducer) jobOf(in *core.Input) stage.Job {
	j := stage.Job{Priority: in.Priority, Name: string(in.Name), Replace: in.Replace, HasID: in.ID != nil,
		DelayMillis: uint64(in.Delay.Millis()), At: uint64(in.At)}
	if j.HasID && !in.RetryID {
		j.WindowMillis = uint32(p.queue.Span("dedup_window").Millis())
	}
	return j
}

// drawOptions returns the options of the next job.
func (p *jobProducer) drawOptions() stage.JobOptions {
	e := p.spec
	if !p.rand.ForkN("options", uint64(p.left)).Bool(int(e.Int("options"))) {
		return stage.JobOptions{}
	}
	o := stage.JobOptions{
		Task: fmt.Sprint("task", p.left%3), HasAttempts: e.Int("attempts") >= 0, Attempts: e.Int("attempts"),
		BackoffMillis: e.Span("backoff").Millis(), BackoffMaxMillis: e.Span("backoff_max").Millis(), ExpiresMillis: e.Span("expires").Millis(),
	}
	for _, millis := range [...]*int64{&o.BackoffMillis, &o.BackoffMaxMillis, &o.ExpiresMillis} {
		if p.app.w.leavesOut(p.rand) {
			*millis = 0
		}
	}
	if p.app.w.leavesOut(p.rand) {
		o.Task = ""
	}
	return o
}

// drawPriority picks the priority of the next job.
func (p *jobProducer) drawPriority() wire.Priority {
	level := p.spec.Int("priority")
	if mixed := int(p.spec.Int("mixed")); mixed > 0 && p.rand.Bool(mixed) {
		level = p.rand.Range(0, int64(wire.PriorityHighest-wire.PriorityLowest))
	}
	return wire.PriorityLowest + wire.Priority(level)
}

func (p *jobProducer) onEvent(e *core.Event) {
	switch e.Kind {
	case core.EventProducerReady:
		p.ready = true
	case core.EventProducerFailed:
		p.app.failed("producer", &e.Err)
		p.left = 0
	default:
	}
}

// forget resets the producer when its process crashes. The outcomes of
// publishes in flight stay unknown.
func (p *jobProducer) forget() { p.handle, p.ready, p.unanswered = 0, false, 0 }

// jobLookups looks up jobs as an application does, and records the responses in
// the history for package checker.
type jobLookups struct {
	w    *Actors
	open map[uint64]checker.JobLookup // lookups in flight, by query id
}

// When the queue operator cancels or retries jobs, up to lookupJobsMax
// of them are looked up repeatedly. The delay of these lookups doubles from
// lookupPauseFirst up to lookupPauseLast.
const (
	lookupJobsMax    = 4
	lookupPauseFirst = clock.Millisecond
	lookupPauseLast  = 4 * clock.Second
)

func jobOf(q inspect.In, id wire.JobID) checker.Job {
	return checker.Job{Topic: q.Topic, Group: q.Group, Partition: id.Partition, Sequence: id.Sequence}
}

// follow schedules lookups of the first few jobs that a cancel or retry names.
func (l *jobLookups) follow(change operator.Selection) {
	for _, id := range change.IDs[:min(len(change.IDs), lookupJobsMax)] {
		q := inspect.LookUpJob{In: change.In, ID: id, Brief: true}
		for pause := lookupPauseFirst; pause <= lookupPauseLast; pause *= 2 {
			l.w.After(pause, func() { l.ask(q) })
		}
	}
}

// ask sends q to every node that believes it is the leader, which may include a
// deposed leader.
func (l *jobLookups) ask(q inspect.LookUpJob) {
	if l.open == nil {
		l.open = map[uint64]checker.JobLookup{}
	}
	for _, n := range l.w.nodes {
		if n.Serving() && !l.w.Quiesced {
			l.open[n.Query(query.New(q))] = checker.JobLookup{Job: jobOf(q.In, q.ID), Call: checker.Time(l.w.Now)}
		}
	}
}

func (l *jobLookups) takeAnswer(a *query.Reply) {
	lookup, ok := l.open[a.ID]
	delete(l.open, a.ID)
	if !ok || a.Code != wire.CodeOK {
		return
	}
	l.w.Coverage.Reach("sim.job_looked_up")
	j := query.AnswerOf[inspect.JobInfo](a)
	lookup.State, lookup.Cancelling, lookup.Return = j.State, j.Cancelling, checker.Time(l.w.Now)
	l.w.Rec.Jobs.Lookups = append(l.w.Rec.Jobs.Lookups, lookup)
}
