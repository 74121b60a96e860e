package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/machine/history"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// The topics of flows.
const topicQ, topicKids op.TopicID = 1, 3

const weekMillis = 7 * 24 * 3_600_000

// recorded is flows whose queue q has a history.
type recorded struct{ *flows }

func newRecorded(t *testing.T, change func(*Config)) recorded {
	r := recorded{newFlows(t, change)}
	r.set("q", op.SettingAttempts, 100)
	r.set("q", op.SettingBackoffBase, 0)
	r.set("q", op.SettingHistory, weekMillis)
	return r
}

// runOn gives the next job of q to a worker.
func (r recorded) runOn(worker string, leaseMillis uint32) flowJob {
	r.lastID++
	r.p.ok((&wire.Receive{
		Topic: []byte("q"), MaxMsgs: 1, ID: r.lastID, LeaseMillis: leaseMillis, Worker: []byte(worker), Version: []byte("v2"),
		Flags: wire.FlagReceiveWait | wire.FlagReceiveWorker | wire.FlagReceiveVersion,
	}).Append(nil))
	return r.delivered()
}

func (r recorded) ackWith(m wire.Ack, log string) { r.p.ok(wire.AppendLog(m.Append(nil), 0, log)) }

func (r recorded) nackWith(j flowJob, reason wire.NackReason, flags uint16, text, log string) {
	m := j.Nack(reason)
	m.Flags, m.Text = m.Flags|flags|wire.FlagNackText, []byte(text)
	r.p.ok(wire.AppendLog(m.Append(nil), 0, log))
}

func (r recorded) lookUp(topic op.TopicID, seq op.Sequence) (l *history.Lookup, reads int) {
	l = &history.Lookup{Entry: r.node.view.History().Entry(topic, 0, seq)}
	for first := r.node.view.History().Span(topic).First; l.Next(first) != 0; {
		rec, status := r.node.store.Read(topic, op.HistoryPartition, l.Next(first))
		if status == segment.Pending {
			r.step()
			continue
		}
		r.equal(l.Take(rec.Value), true)
		reads++
	}
	return l, reads
}

// story describes a job of q: its value, its end, and its runs from the last.
func (r recorded) story(seq op.Sequence) string {
	l, _ := r.lookUp(topicQ, seq)
	var parts []string
	if l.Job != nil {
		parts = append(parts, string(l.Job.Job.Value))
	}
	if l.End != nil {
		parts = append(parts, l.End.End.State.String())
	}
	for _, f := range l.Found {
		parts = append(parts, fmt.Sprintf("%d %s %v [%s|%s]", f.Run.Number, f.Run.Worker, f.Run.Outcome, f.Run.Error, f.Run.Log))
	}
	return strings.Join(parts, "; ")
}

// Goal: each run is there once, with its worker, error and log, whatever ends
// it. That holds over a power loss during a run, and in a backup.
func TestHistoryHasEachRun(t *testing.T) {
	r := newRecorded(t, nil)
	r.now.Wall = restoreWall - 3_600_000
	r.pass(2 * clock.Second)
	r.p.publish(uint16(topicQ), 0, "4711")
	j := r.runOn("a", 60_000)
	r.nackWith(j, wire.NackRetry, 0, "timeout", "first")
	r.nackWith(j, wire.NackRetry, 0, "timeout", "first")
	r.nackWith(r.runOn("unseen", 60_000), wire.NackRelease, wire.FlagNackUnseen, "", "")
	r.ackWith(r.runOn("b", 500).Extend(500), "last words")
	r.pass(5 * clock.Second)
	j = r.runOn("c", 500)
	r.pass(5 * clock.Second)
	r.nackWith(j, wire.NackRetry, 0, "slow", "late")
	r.nackWith(r.runOn("d", 60_000), wire.NackRelease, 0, "", "")
	j = r.runOn("e", 60_000)
	r.pass(3 * clock.Second)
	r.crash(simdisk.PowerLoss)
	r.login("all")
	r.equal(string(r.node.view.History().Entry(topicQ, 0, 1).Running.Run.Worker), "e")
	r.ackWith(j.Ack(), "fine")

	r.p.publish(uint16(topicQ), 0, "4712")
	r.nackWith(r.runOn("a", 60_000), wire.NackReject, 0, "invalid", "no")
	r.restore(t, backup.RestoreOptions{})
	r.equal(r.story(1), "4711; done; 5 e done [|fine]; 4 d released [|]; 3 c failed [slow|late]; 2 b lease_expired [|last words]; 1 a failed [timeout|first]")
	r.equal(r.story(2), "4712; dead; 1 a rejected [invalid|no]")
	l, _ := r.lookUp(topicQ, 1)
	r.equal((l.End.Time-l.End.Run.Started)/1000, uint64(3))
}

// Goal: a purge writes one end for its backlog, and a lookup stays short beside
// a job with many runs.
func TestHistoryStaysShort(t *testing.T) {
	r := newRecorded(t, nil)
	r.p.publish(uint16(topicQ), 0, "stubborn")
	for range 80 {
		r.nackWith(r.runOn("a", 60_000), wire.NackRetry, 0, "no", "")
	}
	j := r.runOn("a", 60_000)
	r.p.publish(uint16(topicQ), 0, strings.Fields(strings.Repeat("x ", 200))...)
	before := r.node.view.History().Span(topicQ).Last
	broker{r.node}.Propose(&op.Op{Kind: op.KindDrop, Topic: topicQ, Group: op.GroupID(j.GroupID), Sequence: 201}, noRef)
	r.pass(2 * clock.Second)
	r.equal(r.node.view.History().Span(topicQ).Last, before+2)
	r.equal(r.story(150), "x; cancelled")
	_, reads := r.lookUp(topicQ, 2)
	r.equal(reads, history.Block)
	l, _ := r.lookUp(topicQ, 1)
	r.equal(fmt.Sprint(l.Runs, len(l.Found), l.Found[0].Run.Outcome, l.Found[44].Run.Number, l.Found[45].Run.Number), "81 50 cancelled 37 5")
}

// Goal: 0 erases a history at once, and age does in time. A job that has
// outlived its event gets its arguments back when it starts.
func TestHistoryIsRemoved(t *testing.T) {
	r := newRecorded(t, nil)
	r.p.publish(uint16(topicQ), 0, "secret", "patient")
	r.ackWith(r.runOn("a", 60_000).Ack(), "")
	r.pass(3 * clock.Second)
	r.equal(r.disk.Size("topics/1/1026/1.mqs") > 0, true)
	r.set("q", op.SettingHistory, 0)
	r.set("q", op.SettingHistory, 20_000)
	r.equal(r.story(1), "")
	r.ackWith(r.runOn("a", 60_000).Ack(), "")
	r.pass(10 * clock.Second)
	r.equal(r.disk.Size("topics/1/1026/1.mqs") > 0, false)
	r.equal(r.story(2), "patient; done; 1 a done [|]")
	r.pass(15 * clock.Second)
	r.equal(r.story(2), "")
	r.equal(r.node.store.Bytes(topicQ, op.HistoryPartition), int64(0))
}

// Goal: the broker's key gives all queues a history, and the largest gives way.
func TestHistoryKeepsItsBytes(t *testing.T) {
	const most = 200_000
	r := recorded{newFlows(t, func(c *Config) {
		c.Retention, c.HistoryMaxBytes = op.Overrides("").With(op.SettingHistory, weekMillis), most
	})}
	r.p.publish(uint16(topicKids), 0, "old and small")
	for range 200 {
		r.p.publish(uint16(topicQ), 0, strings.Repeat("x", 5000))
	}
	r.pass(3 * clock.Second)
	if size := r.node.store.Bytes(topicQ, op.HistoryPartition); size > most || size < most*3/4 {
		t.Fatalf("the history has %d bytes", size)
	}
	r.equal(r.node.view.History().Span(topicKids).First, op.Sequence(1))
	l, _ := r.lookUp(topicQ, 200)
	r.equal(fmt.Sprint(len(l.Job.Job.Value), l.Job.Job.Size, l.Job.Job.IsCut), "4096 5000 true")
}

// Goal: a small disk takes as many jobs with a history as without, and refuses
// none before. The history begins again when there is room.
func TestHistoryRefusesNoJob(t *testing.T) {
	fill := func(millis uint64) (r recorded, jobs int) {
		r = newRecorded(t, func(c *Config) { c.HistoryMaxBytes = 1 << 40 })
		r.set("q", op.SettingHistory, millis)
		r.disk.SetCapacity(32 << 20)
		r.pass(3 * clock.Second)
		publish := (&wire.Pub{TopicID: uint16(topicQ), Value: make([]byte, 4000)}).Append(nil)
		for {
			switch r.try(publish).Code {
			case wire.CodeOK:
				jobs++
			case wire.CodeBackpressure: // clients try again
				r.pass(100 * clock.Millisecond)
			default:
				return r, jobs
			}
		}
	}
	_, without := fill(0)
	r, with := fill(weekMillis)
	t.Logf("%d jobs with a history, %d without", with, without)
	r.equal(with >= without, true)
	r.equal(r.node.view.History().Span(topicQ).LacksRoom, true)
	r.disk.SetCapacity(1 << 30)
	r.pass(15 * clock.Second)
	r.equal(r.node.view.History().Span(topicQ).IsOn, true)
}

// Goal: a history adds no entry to the log, and so no sync.
func TestHistoryNeedsNoCommit(t *testing.T) {
	entries := func(millis uint64) op.Number {
		r := newRecorded(t, nil)
		r.set("q", op.SettingHistory, millis)
		before := r.node.Applied()
		for range 20 {
			r.await("q")
			r.p.publish(uint16(topicQ), 0, "x")
			r.ackWith(r.delivered().Ack(), "a line")
			r.pass(clock.Second)
		}
		return r.node.Applied() - before
	}
	if with, without := entries(weekMillis), entries(0); with != without {
		t.Fatalf("%d entries with a history, %d without", with, without)
	}
}

// Goal: a deleted queue leaves no history behind.
func TestHistoryEndsWithItsQueue(t *testing.T) {
	r := newRecorded(t, nil)
	r.newJob()
	broker{r.node}.Propose(&op.Op{Kind: op.KindTopicDelete, Name: []byte("q")}, noRef)
	r.pass(clock.Second)
	r.equal(r.node.view.History().Span(topicQ), history.Span{First: 1})
	r.equal(r.node.machine.Check(), nil)
}

// Goal: the history still tells of a dropped result when the group has
// forgotten the job.
func TestHistoryHasDroppedResults(t *testing.T) {
	r := newRecorded(t, nil)
	r.set("q", op.SettingKeepFinished, 1000)
	r.pass(2 * clock.Second)
	kept, dropped := r.newJob(), r.newJob()
	r.finish(kept, "1")
	// A quota leads to this op. A full disk would also erase the history.
	ack := op.Op{
		Kind: op.KindAck, Reason: op.AckResultDropped,
		Group: op.GroupID(dropped.GroupID), Sequence: op.Sequence(dropped.Sequence), Delivery: op.DeliveryID(dropped.DeliveryID),
	}
	r.equal(broker{r.node}.Propose(&ack, noRef), wire.CodeOK)
	r.pass(120 * clock.Second)
	r.kill()

	lookUp := func(j flowJob) inspect.JobInfo {
		return answerTo(r, inspect.LookUpJob{In: inQ, ID: j.id, History: true})
	}
	info := lookUp(dropped)
	r.equal(info.State, wire.JobForgotten)
	r.equal(info.History.End.End.State, wire.JobDone)
	r.equal(info.ResultDropped, true)
	r.equal(lookUp(kept).ResultDropped, false)
}
