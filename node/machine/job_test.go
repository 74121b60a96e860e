package machine

import (
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

const testKeepMillis = 100_000

// trackedJob is all that has happened to a job.
type trackedJob struct {
	state      wire.JobState // ready stands for blocked too
	due, ended op.LogMillis
	delivery   op.DeliveryID
	cancelling bool
}

// trackedQueue is a queue of format 5, beside a list of its jobs.
type trackedQueue struct {
	*log
	group op.GroupID
	jobs  []*trackedJob // by sequence - 1
}

func newTrackedQueue(t testing.TB, byKey bool) *trackedQueue {
	return newTrackedQueueOf(t, byKey, format.VersionFifth)
}

func newTrackedQueueOf(t testing.TB, byKey bool, version uint8) *trackedQueue {
	l := newLog(t, op.Settings{Version: version})
	l.h.LogTime = 1
	settings := op.Overrides("").With(op.SettingAttempts, 1000).With(op.SettingKeepFinished, testKeepMillis)
	c := op.Configuration{Topic: "jobs", Create: true, Queue: true, ByKey: byKey, Settings: settings}
	return &trackedQueue{log: l, group: l.must(c.Op()).Group}
}

func (q *trackedQueue) change(kind op.Kind, seqs ...op.Sequence) uint64 {
	o := op.NewJobsOp(kind, 1, q.group, 0, wire.JobAny)
	for _, seq := range seqs {
		o.AppendJob(seq)
	}
	return q.must(o).Count
}

func (q *trackedQueue) state(seq op.Sequence) wire.JobState {
	j, _ := q.v.Job(q.group, 0, seq, q.h.LogTime)
	return j.State
}

func (q *trackedQueue) end(j *trackedJob, state wire.JobState) {
	*j = trackedJob{state: state, ended: q.h.LogTime}
}

// draw returns a job for which is holds.
func (q *trackedQueue) draw(t *rapid.T, is func(*trackedJob) bool) (op.Sequence, *trackedJob) {
	var found []op.Sequence
	for i, j := range q.jobs {
		if is(j) {
			found = append(found, op.Sequence(i+1))
		}
	}
	if found == nil {
		t.Skip("no such job")
	}
	seq := rapid.SampledFrom(found).Draw(t, "job")
	return seq, q.jobs[seq-1]
}

func (q *trackedQueue) add(t *rapid.T) {
	for range rapid.IntRange(1, 4).Draw(t, "jobs") {
		o := op.Op{Kind: op.KindPublish, Flags: op.FlagKey, Topic: 1, Key: []byte(strconv.Itoa(rapid.IntRange(0, 2).Draw(t, "key")))}
		j := &trackedJob{state: wire.JobReady}
		switch rapid.IntRange(0, 9).Draw(t, "kind") {
		case 8:
			o.Flags, o.DelayMillis = o.Flags|op.FlagDelay, 50_000
			j.state, j.due = wire.JobDelayed, q.h.LogTime+50_001
		case 9:
			o.Priority = wire.PriorityHigh
		}
		q.must(o)
		q.jobs = append(q.jobs, j)
	}
}

// start does what the leader does for one receive.
func (q *trackedQueue) start(t *rapid.T) {
	var plan Plan
	plan.Begin(q.v, q.group, q.h.LogTime, false)
	next, ok := plan.Next()
	if !ok {
		return
	}
	q.id++
	j, o := q.jobs[next.Sequence-1], op.Op{Kind: op.KindDeal, Group: q.group, Delivery: op.DeliveryID(q.id)}
	step := op.Step{Sequence: next.Sequence, Receive: op.ReceiveID(q.id), LeaseMillis: wire.MaxLeaseMillis}
	switch j.state {
	case wire.JobDelayed:
		step.Action = op.ActionDefer
	case wire.JobReady:
		j.state, j.delivery = wire.JobRunning, o.Delivery
	default:
		t.Fatalf("job %d is planned, and is %v", next.Sequence, j.state)
	}
	if o.AppendStep(step); q.must(o).Count != 1 {
		t.Fatalf("%+v had no effect", step)
	}
}

func (q *trackedQueue) answer(t *rapid.T) {
	seq, j := q.draw(t, func(j *trackedJob) bool { return j.state == wire.JobRunning })
	o := op.Op{Kind: op.KindAck, Topic: 1, Group: q.group, Sequence: seq, Delivery: j.delivery}
	if rapid.Bool().Draw(t, "succeeds") {
		q.must(o)
		q.end(j, wire.JobDone)
		return
	}
	o.Kind, o.Flags, o.Reason, o.DelayMillis = op.KindNack, op.FlagDelay, op.NackRetry, 50_000
	if q.must(o); j.cancelling {
		q.end(j, wire.JobCancelled)
	} else {
		j.state, j.due = wire.JobRetrying, q.h.LogTime+50_001
	}
}

func (q *trackedQueue) cancel(t *rapid.T) {
	seq, j := q.draw(t, func(*trackedJob) bool { return true })
	if changed := q.change(op.KindCancel, seq, seq); (changed == 0) != (j.state.Ended() || j.cancelling) || changed > 1 {
		t.Fatalf("%d changed of %+v", changed, j)
	}
	if j.state == wire.JobRunning {
		j.cancelling = true
	} else if !j.state.Ended() {
		q.end(j, wire.JobCancelled)
	}
}

func (j *trackedJob) waits() bool { return j.state == wire.JobDelayed || j.state == wire.JobRetrying }

func (q *trackedQueue) actions() map[string]func(*rapid.T) {
	return map[string]func(*rapid.T){
		"": q.compare, "add": q.add, "start": q.start, "start2": q.start, "answer": q.answer, "cancel": q.cancel,
		"retry": func(t *rapid.T) {
			seq, j := q.draw(t, (*trackedJob).waits)
			q.change(op.KindRetry, seq)
			j.state = wire.JobReady
		},
		"time": func(*rapid.T) {
			q.h.LogTime += 35_000
			q.must(op.Op{Kind: op.KindTick})
			for _, j := range q.jobs {
				if j.waits() && j.due <= q.h.LogTime {
					j.state = wire.JobReady
				}
			}
		},
		"purge": func(t *rapid.T) {
			to := rapid.IntRange(0, len(q.jobs)/2).Draw(t, "to")
			q.must(op.Op{Kind: op.KindDrop, Topic: 1, Group: q.group, Sequence: op.Sequence(to)})
			for _, j := range q.jobs[:to] {
				if !j.state.Ended() {
					q.end(j, wire.JobCancelled)
				}
			}
		},
		"checkpoint": func(t *rapid.T) {
			q.m.BeginCheckpoint()
			want := q.m.Digest()
			q.m = q.checkpoint(q.m.EncodeMetadata(nil), func() {})
			if q.v = q.m.View(); q.m.Digest() != want {
				t.Fatal("the checkpoint has another digest")
			}
		},
	}
}

// list returns the jobs in a state, as a page does.
func (q *trackedQueue) list(state wire.JobState) (found []op.Sequence) {
	for at := (JobPosition{}); ; at.Sequence++ {
		if at = q.v.NextJob(q.group, 0, state, at, q.h.LogTime); at.Sequence == 0 {
			slices.Sort(found)
			return found
		}
		if state.Selects(q.state(at.Sequence)) {
			found = append(found, at.Sequence)
		}
	}
}

func (q *trackedQueue) compare(t *rapid.T) {
	lists := map[wire.JobState][]op.Sequence{}
	for i, j := range q.jobs {
		seq := op.Sequence(i + 1)
		got := q.state(seq)
		mayForget := j.state.Ended() && q.h.LogTime >= j.ended+testKeepMillis
		if got != j.state && !(got == wire.JobBlocked && j.state == wire.JobReady) && !(got == wire.JobForgotten && mayForget) {
			t.Fatalf("job %d is %v, want %+v", seq, got, *j)
		}
		if lists[got] = append(lists[got], seq); !got.Ended() {
			lists[wire.JobAny] = append(lists[wire.JobAny], seq)
		}
	}
	for state := range wire.JobForgotten {
		if state != wire.JobDone && !slices.Equal(q.list(state), lists[state]) {
			t.Fatalf("%q lists %v, want %v", state, q.list(state), lists[state])
		}
	}
	n := q.v.Counts(q.group, 0, q.h.LogTime)
	if unsettled := uint64(len(lists[wire.JobAny])); n.Ready > unsettled || n.Ready+n.InFlight+n.Delayed+n.Blocked != unsettled {
		t.Fatalf("%+v, want %v", n, lists)
	}
}

// Goal: lookups and lists tell what has happened to each job, a cancelled job
// never starts, and an end is forgotten only after its time.
func TestJobsAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(rt *rapid.T) {
		rt.Repeat(newTrackedQueueOf(t, rapid.Bool().Draw(rt, "by key"), drawVersion(rt, format.VersionFifth)).actions())
	})
}

// Goal: a full table forgets the oldest ends, and none of them reads as done.
func TestEndsAreBounded(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.m.ends.limit = 4
	q.publish(1, 0, 20)
	for seq := op.Sequence(2); seq <= 20; seq += 2 {
		q.change(op.KindCancel, seq)
	}
	for seq := op.Sequence(1); seq <= 20; seq++ {
		want := wire.JobReady
		if seq%2 == 0 {
			want = map[bool]wire.JobState{true: wire.JobForgotten, false: wire.JobCancelled}[seq <= 12]
		}
		if got := q.state(seq); got != want {
			t.Errorf("job %d is %v, want %v", seq, got, want)
		}
	}
}

// Goal: jobs that are only acknowledged leave nothing behind, and a cancelled
// stretch of a backlog is one range.
func TestEndsCostNothing(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.publish(1, 0, 300)
	for seq := op.Sequence(1); seq <= 100; seq++ {
		deal := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: op.DeliveryID(seq)}
		deal.AppendStep(op.Step{Sequence: seq, Receive: 1, LeaseMillis: 1000})
		q.must(deal)
		q.must(op.Op{Kind: op.KindAck, Group: q.group, Sequence: seq, Delivery: deal.Delivery})
	}
	if runs, ahead := q.v.Ends(); runs != 0 || ahead != 0 || q.state(100) != wire.JobDone {
		t.Errorf("%d runs, %d ranges, and the last job is %v", runs, ahead, q.state(100))
	}
	for seq := op.Sequence(150); seq <= 300; seq++ {
		q.change(op.KindCancel, seq)
	}
	if runs, ahead := q.v.Ends(); runs != 1 || ahead != 1 {
		t.Errorf("%d runs, %d ranges", runs, ahead)
	}
}

// Goal: a reset starts cancelled jobs again, and does not call those done that
// it skips.
func TestResetForgetsEnds(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.publish(1, 0, 5)
	q.change(op.KindCancel, 1, 4)
	q.must(op.Op{Kind: op.KindGroupReset, Group: q.group, Sequence: 3})
	for i, want := range []wire.JobState{wire.JobForgotten, wire.JobForgotten, wire.JobReady, wire.JobReady, wire.JobReady} {
		if got := q.state(op.Sequence(i + 1)); got != want {
			t.Errorf("job %d is %v, want %v", i+1, got, want)
		}
	}
}

// Goal: a cancelled job whose worker has died ends with its lease, and holds
// its key until then.
func TestCancelledLeaseExpires(t *testing.T) {
	q := newTrackedQueue(t, true)
	for range 2 {
		q.must(op.Op{Kind: op.KindPublish, Flags: op.FlagKey, Topic: 1, Key: []byte("k")})
	}
	deal := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: 1}
	deal.AppendStep(op.Step{Sequence: 1, Receive: 1, LeaseMillis: 1000})
	q.must(deal)
	q.change(op.KindCancel, 1)
	before := q.state(2)
	q.h.LogTime += 2000
	q.must(op.Op{Kind: op.KindExpire, Group: q.group, Sequence: 1, Delivery: 1})
	if before != wire.JobBlocked || q.state(1) != wire.JobCancelled || q.state(2) != wire.JobReady || q.v.IsCancelled(q.group, 1) {
		t.Errorf("the second job was %v; now they are %v and %v", before, q.state(1), q.state(2))
	}
}

// Goal: a cancel ahead of a cursor that has never moved is in a checkpoint, and
// a delay that another group waits for does not count.
func TestCancelAheadOfNewCursor(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.must(op.Op{Kind: op.KindShare, Topic: 1, Name: []byte("other")})
	q.publish(1, 0, 2)
	q.must(op.Op{Kind: op.KindPublish, Flags: op.FlagDelay, Topic: 1, DelayMillis: 50_000})
	q.change(op.KindCancel, 3)
	q.m.BeginCheckpoint()
	q.m = q.checkpoint(q.m.EncodeMetadata(nil), func() {})
	q.v = q.m.View()
	if n := q.v.Counts(q.group, 0, q.h.LogTime); q.state(3) != wire.JobCancelled || n.Ready != 2 || n.Delayed != 0 {
		t.Errorf("the job is %v, and the counts are %+v", q.state(3), n)
	}
}

// Goal: the watermark passes no job that has just ended, and in the end nothing
// is left of the exceptions.
func TestEndsAreSwept(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.publish(1, 0, 2)
	deal := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: 1}
	deal.AppendStep(op.Step{Sequence: 1, Receive: 1, LeaseMillis: wire.MaxLeaseMillis})
	q.must(deal)
	q.change(op.KindCancel, 2)
	pass := func(span op.LogMillis) {
		for end := q.h.LogTime + span; q.h.LogTime < end; q.h.LogTime += 1000 {
			q.must(op.Op{Kind: op.KindTick})
		}
	}
	pass(testKeepMillis * 9 / 10)
	q.must(op.Op{Kind: op.KindAck, Group: q.group, Sequence: 1, Delivery: 1})
	pass(testKeepMillis * 9 / 10)
	if q.state(1) != wire.JobDone || q.state(2) != wire.JobForgotten {
		t.Errorf("the jobs are %v and %v", q.state(1), q.state(2))
	}
	pass(3 * testKeepMillis)
	if runs, _ := q.v.Ends(); runs != 0 || q.state(2) != wire.JobForgotten {
		t.Errorf("%d runs, and the cancelled job is %v", runs, q.state(2))
	}
}

// free lets retention take ended jobs that follow each other. Ahead of the
// cursor that needs format 6.
func (q *trackedQueue) free(t *rapid.T) {
	last := op.Sequence(len(q.jobs))
	first, _ := q.draw(t, func(j *trackedJob) bool { return j.state.Ended() })
	x := op.Gap{First: first, Last: first + op.Sequence(rapid.IntRange(0, 2).Draw(t, "more"))}
	if x.First <= q.v.FirstSeq(1, 0) || x.Last >= last || q.v.Retention().HasDelayed(1, 0, x) {
		t.Skip("no gap can be there")
	}
	o := op.NewGap(1, 0, x)
	if rapid.Bool().Draw(t, "as a hole") {
		o = op.NewHoles(1, 0, op.Gap{First: 1, Last: last - 1}, op.Gaps("").With(x))
	}
	c, _ := q.v.Cursor(q.group, 0)
	ended := !slices.ContainsFunc(q.jobs[x.First-1:x.Last], func(j *trackedJob) bool { return !j.state.Ended() })
	want := ended && (x.Last < c.NextFirst || q.v.Settings().Version >= format.VersionSixth)
	if got := q.apply(o).Code == wire.CodeOK; got != want {
		t.Fatalf("%v is freed: %t, want %t", x, got, want)
	}
}

// Goal: retention takes cancelled jobs ahead of the cursor and no others, and
// that changes no state, list or count.
func TestFreedJobsAgainstModel(t *testing.T) {
	testtime.SampleChecks(t)
	rapid.Check(t, func(rt *rapid.T) {
		q := newTrackedQueue(t, false)
		q.must(op.Op{Kind: op.KindEpochStart, Settings: op.Settings{Version: drawVersion(rt, format.VersionFifth, format.VersionSixth)}})
		actions := q.actions()
		actions["free"], actions["free2"], actions["cancel2"] = q.free, q.free, q.cancel
		rt.Repeat(actions)
	})
}

// Goal: the counts stay right when a gap ahead of the cursor has both jobs that
// the group has cancelled, and jobs that a reset has made it forget.
func TestFreedJobsBesideOlderGaps(t *testing.T) {
	q := newTrackedQueue(t, false)
	q.must(op.Op{Kind: op.KindEpochStart, Settings: op.Settings{Version: format.VersionSixth}})
	q.publish(1, 0, 10)
	q.change(op.KindCancel, 3, 7)
	q.must(op.NewGap(1, 0, op.Gap{First: 3, Last: 3}))
	q.must(op.NewGap(1, 0, op.Gap{First: 7, Last: 7}))
	q.must(op.Op{Kind: op.KindGroupReset, Group: q.group, Sequence: 1})
	q.change(op.KindCancel, 2, 4, 8)
	q.must(op.NewGap(1, 0, op.Gap{First: 2, Last: 4}))
	left := []op.Sequence{1, 5, 6, 9, 10}
	for i, seq := range left {
		if c, _ := q.v.Cursor(q.group, 0); c.NextFirst != seq || int(c.Unsettled) != len(left)-i || q.m.Check() != nil {
			t.Fatalf("before job %d: %+v, %v", seq, c, q.m.Check())
		}
		q.change(op.KindCancel, seq)
	}
}
