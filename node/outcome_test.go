package node

// A restart, a restore or a low disk must not change what becomes of a job.

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

func (f *flows) jobInfo(j flowJob) inspect.JobInfo {
	f.t.Helper()
	return answerTo(f, inspect.LookUpJob{In: f.selection(j).In, ID: j.id, Result: true})
}

// Goal: a start without history_ms and history_steps keeps the history, under
// either format version. Only an explicit 0 erases it.
func TestAbsentHistoryKeyKeepsHistory(t *testing.T) {
	for _, version := range []uint8{format.OldestServed, format.Newest} {
		f := newFlows(t, func(c *Config) {
			c.Settings.Version = version
			c.Retention = op.Overrides("").With(op.SettingHistory, weekMillis).With(op.SettingHistorySteps, 1)
		})
		j := f.newJob()
		f.finish(j, "1")
		f.config.Retention = ""
		for range 2 {
			f.restartCold()
			f.pass(3 * clock.Second)
			f.equal(f.node.view.History().Span(topicQ).First, op.Sequence(1))
			f.equal(f.node.view.History().KeepsSteps(op.GroupID(j.GroupID)), true)
			f.equal(f.node.inspector.Default(op.SettingHistory), uint64(weekMillis))
		}
		f.config.Retention = op.Overrides("").With(op.SettingHistory, 0)
		for range 2 {
			f.kill()
			f.pass(3 * clock.Second)
			f.equal(f.node.view.History().Span(topicQ).IsOn, false)
			f.config.Retention = ""
		}
	}
}

// Goal: the other keys that keep data are remembered too, until they are set
// again. A node that lacks them does not differ from its leader.
func TestAbsentKeysKeepData(t *testing.T) {
	want := op.KeptKeys{GraceMillis: 3_600_000, HistoryBytes: 1 << 40, WorkflowBytes: 2 << 30}
	f := newFlows(t, func(c *Config) {
		c.Retention = op.Overrides("").With(op.SettingRetentionGrace, want.GraceMillis)
		c.HistoryMaxBytes, c.Session.WorkflowsMaxBytes = int64(want.HistoryBytes), want.WorkflowBytes
	})
	f.finish(f.newJob(), "")
	leader := f.config.LeaderKeys()
	f.config.Retention, f.config.HistoryMaxBytes, f.config.Session.WorkflowsMaxBytes = "", 0, 0
	f.restartCold()
	f.pass(200 * clock.Second)
	f.equal(f.node.view.FirstSeq(topicQ, 0), op.Sequence(1))
	f.equal(f.node.view.KeptKeys(), want)
	f.equal(membership.Compare(f.config.LeaderKeys(), leader).String(), "")
	f.equal(membership.Compare(f.node.config.leaderKeys(f.node.keptKeys()), leader).String(), "")

	f.config.Retention = op.Overrides("").With(op.SettingRetentionGrace, 60_000)
	f.config.HistoryMaxBytes, f.config.Session.WorkflowsMaxBytes = -1, 1<<30
	f.kill()
	f.pass(200 * clock.Second)
	f.equal(f.node.view.FirstSeq(topicQ, 0), op.Sequence(2))
	f.equal(f.node.view.KeptKeys(), op.KeptKeys{})
}

// Goal: after a return to a disk snapshot, the ack of a lost job does not
// finish the job that has its sequence and epoch now.
func TestAckAfterDiskSnapshot(t *testing.T) {
	f := newFlows(t, nil)
	f.halt(simdisk.Kill)
	snapshot := f.disk.Clone()
	f.start()
	f.login("all")
	lost := f.newJob()

	f.halt(simdisk.Kill)
	f.disk = snapshot
	f.config.Random[0]++
	f.start()
	f.login("all")
	other := f.newJob()
	f.equal([2]uint64{other.Sequence, other.DeliveryID >> op.IDCounterBits}, [2]uint64{lost.Sequence, lost.DeliveryID >> op.IDCounterBits})
	f.equal(f.finish(lost, "wrong") == wire.CodeOK, false)
	f.equal(f.finish(other, "right"), wire.CodeOK)
	f.equal(string(f.jobInfo(other).Result), "right")
}

// Goal: restores keep the ids of plain jobs, also from a backup of the previous
// format version. Receipts end, and a new job never gets a lost job's id.
func TestRestoreKeepsJobIDs(t *testing.T) {
	for _, version := range []uint8{format.OldestServed, format.Newest} {
		f := newFlows(t, func(c *Config) { c.Settings.Version = version })
		kept := f.newJob()
		for range 2 {
			f.pass(10 * clock.Second)
			dir := t.TempDir()
			(&backupSource{ask: f.ask}).take(t, dir)
			digest := f.node.machine.Digest()
			lost := f.newJob()
			f.harness = restored(t, dir, asNewCluster, digest)
			f.login("all")
			f.equal(f.jobInfo(kept).ID, kept.id)
			f.equal(f.finish(kept, ""), wire.CodeUnknownDelivery)

			fresh := f.newJob()
			f.equal(fresh.Sequence, lost.Sequence)
			f.equal(f.ask(query.New(f.lookupOf(lost))).Code, wire.CodeUnknownJob)
			f.config.Restored = format.RestoreNote{} // as on a node that has joined later
			f.kill()
			f.login("all")
			f.equal([2]wire.JobID{f.jobInfo(kept).ID, f.jobInfo(fresh).ID}, [2]wire.JobID{kept.id, fresh.id})
		}
	}
}

// Goal: a lost message of a log does not pass its id on, although the log gets
// its shared group only later.
func TestRestoreSaltsLogs(t *testing.T) {
	f := newFlows(t, nil)
	answerTo(f, operator.Configure{Configuration: op.Configuration{Topic: "log", Create: true}})
	dir := t.TempDir()
	(&backupSource{ask: f.ask}).take(t, dir)
	digest := f.node.machine.Digest()
	firstID := func() wire.JobID {
		answerTo(f, operator.Publish{Topic: "log"})
		log, _ := f.node.view.TopicByName([]byte("log"))
		for p := range op.PartitionID(log.Partitions) {
			if f.node.view.LastSeq(log.ID, p) == 1 {
				return wire.JobID{Tag: f.node.view.JobID(1, log.ID, p, 1).Tag}
			}
		}
		panic("no message")
	}
	lost := firstID()
	f.harness = restored(t, dir, asNewCluster, digest)
	f.equal(firstID() == lost, false)
}

// Goal: a delay and a backoff end at the same time as without the restore.
func TestRestoreKeepsDueTimes(t *testing.T) {
	const day = 86_400_000
	for _, o := range []backup.RestoreOptions{asNewCluster, {SameCluster: true}} {
		f := newFlows(t, nil)
		f.now.Wall = restoreWall - day/2
		f.set("q", op.SettingAttempts, 5)
		retried := f.newJob()
		nack := retried.Nack(wire.NackRetry)
		nack.Flags, nack.DelayMs = nack.Flags|wire.FlagNackDelay, day/2+600_000
		f.p.ok(nack.Append(nil))
		f.p.ok((&wire.Pub{TopicID: uint16(topicQ), Flags: wire.FlagPubDelay, DelayMillis: day}).Append(nil))
		delayed := retried
		delayed.id.Sequence++
		want := []int64{int64(f.jobInfo(retried).DueAt), int64(f.jobInfo(delayed).DueAt)}
		f.restore(t, o)
		f.pass(clock.Second)
		for i, j := range []flowJob{retried, delayed} {
			if late := int64(f.jobInfo(j).DueAt) - want[i]; want[i] == 0 || late < -10 || late > 1000 {
				t.Errorf("job %d is due %d ms after %d", i+1, late, want[i])
			}
		}
	}
}

// Goal: below the reserve, results are stored until their margin is used up.
// Then running jobs still store theirs, their task starts no further job, and
// other tasks keep draining. The task resumes when there is room.
func TestResultsOnFullDisk(t *testing.T) {
	for _, task := range []string{"scan", ""} {
		f := newFlows(t, func(c *Config) { c.Store.ReserveBytes, c.Store.ReservePercent = 256<<20, -1 })
		publish := func(task string) {
			headers, _ := joboption.Encode(api.Options{Task: task})
			answerTo(f, operator.Publish{Topic: "q", Headers: headers})
		}
		for _, name := range []string{task, task, task, task, task, task, "mail", "mail"} {
			publish(name)
		}
		f.disk.SetCapacity(f.disk.Used() + 40<<20)
		f.until("low space", func() bool { return f.node.space.low })

		results := []string{strings.Repeat("1", 5000), strings.Repeat("2", 3<<20), strings.Repeat("3", 3<<20), "4"}
		jobs := []flowJob{f.receive("q")}
		f.equal(f.finish(jobs[0], results[0]), wire.CodeOK)
		jobs = append(jobs, f.receive("q"), f.receive("q"), f.receive("q"))
		for i := 1; i < len(jobs); i++ {
			f.equal(f.finish(jobs[i], results[i]), wire.CodeOK)
		}
		for _, seq := range []uint64{7, 8} {
			mail := f.receive("q")
			f.equal(mail.Sequence, seq)
			f.equal(f.finish(mail, "null"), wire.CodeOK)
		}
		f.equal(strings.Contains(f.node.sessions.ExplainShared(op.GroupID(jobs[0].GroupID)).NoRoom, "disk"), true)
		f.equal(f.node.meters.resultsDropped, uint64(0))

		f.disk.SetCapacity(f.disk.Used() + 1<<30)
		f.pass(5 * clock.Second)
		f.equal(f.receive("q").Sequence < 7, true)
		f.kill()
		for i, j := range jobs {
			f.equal(string(f.jobInfo(j).Result) == results[i], true)
		}
	}
}

// Goal: a result that not even the reserve can hold does not make its job run
// again. Its loss is recorded, and survives a crash.
func TestResultBeyondReserve(t *testing.T) {
	f := newFlows(t, nil)
	j := f.newJob()
	f.disk.SetCapacity(f.disk.Used() + 1<<20)
	f.until("low space", func() bool { return f.node.space.low })
	f.equal(f.finish(j, strings.Repeat("1", 1<<20)), wire.CodeOK)
	f.equal(broker{f.node}.ResultsWait(), true)
	for range 2 {
		info := f.jobInfo(j)
		f.equal([2]any{info.State, info.ResultDropped}, [2]any{wire.JobDone, true})
		f.kill()
	}
}
