package node

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine/limits"
	"github.com/mortarmq/mortarmq/node/maintenance/tenants"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
	"github.com/mortarmq/mortarmq/wire/permission"
	"github.com/mortarmq/mortarmq/wire/reason"
)

// tenthOfQuota is a value, and valid JSON.
var tenthOfQuota = strings.Repeat("1", 10_000)

// quotaOn returns users of which one, who never connects, has a quota.
func quotaOn(topics ...string) *access.Users {
	users, _ := access.New([]access.User{flowUser("all", permission.Any), {Name: "team", Storage: access.Storage{MaxBytes: 100_000, Topics: topics}}})
	return users
}

func (f *flows) publishTo(queue, value string) (why string) {
	a := f.ask(query.New(operator.Publish{Topic: queue, Value: []byte(value)}))
	if a.Code != wire.CodeOK {
		f.equal(a.Code, wire.CodeQuotaExceeded)
	}
	return reason.Of(a.Code, a.Message)
}

func (f *flows) explainQ() inspect.Explanation {
	return answerTo(f, inspect.Explain{Topic: "q"})[0]
}

// saveUntilRefused returns how many saves it has sent.
func (f *flows) saveUntilRefused(j flowJob, value, words string) int {
	for n := 1; ; n++ {
		if r := f.save(j, strconv.Itoa(n), value); r.Name != "" {
			f.equal(r.Reason, reason.WorkflowRoom)
			wantWords(f.t, r.Message, words)
			return n
		}
	}
}

// fail is for a run that waits for room. An OK would make its worker report
// that the job is dead.
func (f *flows) fail(j flowJob) {
	m := j.Nack(wire.NackRetry)
	f.p.send(m.Append(nil))
	var e wire.Err
	f.equal(e.Decode(f.p.take(wire.OpErr)), nil)
	f.equal(e.Code, wire.CodeStaleOwner)
	wantWords(f.t, string(e.Message), "without using an attempt")
}

// Goal: beyond the margin a save is stored but refused, the wait costs no
// attempt, and the job goes on once the tenant has freed its results.
func TestQuotaMakesJobsWait(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users = quotaOn("q") })
	f.set("q", op.SettingAttempts, 1)
	j := f.newJob()
	for range 10 {
		f.finish(f.newJob(), tenthOfQuota)
	}
	f.equal(f.publishTo("q", ""), reason.StoredRoom)
	f.equal(f.publishTo("kids", ""), "")
	wantWords(t, f.signal(j, "").Message, "max_stored_bytes")

	f.equal(f.saveUntilRefused(j, tenthOfQuota, "max_stored_bytes"), 3)
	f.equal(f.save(j, "parallel", "1").Reason, reason.WorkflowRoom)
	applied := f.node.Applied()
	f.equal(f.save(j, "3", tenthOfQuota).Reason, reason.WorkflowRoom)
	f.equal(f.node.Applied(), applied)
	f.equal(len(f.steps(j).Items), 4)
	f.fail(j)

	f.restartCold()
	f.login("all")
	f.await("q")
	f.pass(15 * clock.Second)
	f.equal(f.lookUp(j).State, wire.JobReady)
	wantWords(t, f.explainQ().Why, "max_stored_bytes")
	f.equal(source{f.node}.Broker().Tenants[0].State, api.TenantJobsWait)

	f.set("q", op.SettingKeepFinished, 1000)
	f.equal(f.save(f.delivered(), "next", "1"), flowResult{})
	f.equal(f.publishTo("q", ""), "")
}

// Goal: beyond the quota, a wait takes a small signal but no part of a large
// one.
func TestQuotaAndAwaitedSignals(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users = quotaOn("q") })
	j := f.newJob()
	f.waitForSignal(j)
	f.finish(f.newJob(), strings.Repeat(tenthOfQuota, 10))
	large := f.change(operator.Signal{In: inQ, Job: j.id, Signal: &api.Signal{Name: "go", Value: []byte(tenthOfQuota)}})
	wantWords(t, large.Message, "max_stored_bytes")
	f.equal(f.signal(j, "").Code, wire.CodeOK)
	f.equal(string(f.waitForSignal(f.receive("q")).Step.Value), "7")
}

// Goal: a backlog of five times a new quota still runs, with steps and results.
func TestQuotaLetsBacklogDrain(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users = quotaOn("other") })
	f.set("q", op.SettingRetentionGrace, 0)
	for range 50 {
		f.equal(f.publishTo("q", tenthOfQuota), "")
	}
	f.node.tenants.SetUsers(quotaOn("q"))
	f.equal(f.publishTo("q", ""), reason.StoredRoom)
	for range 50 {
		j := f.receive("q")
		f.equal(f.save(j, "a", "1"), flowResult{})
		f.finish(j, "1")
	}
	f.pass(5 * clock.Second)
	f.equal(f.publishTo("q", ""), "")
}

// Goal: children stop while they can still run, and a deleted topic no longer
// counts.
func TestQuotaLeavesRoomForChildren(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users = quotaOn("q", "kids") })
	parent := f.newJob()
	f.finish(f.newJob(), strings.Repeat(tenthOfQuota, 9))
	f.equal(f.spawn(parent, 1000).Reason, reason.StoredRoom)
	f.equal(f.save(f.receive("kids"), "a", "1"), flowResult{})
	before := f.node.tenants.Describe()[0]
	f.p.ok((&wire.Declare{Topic: []byte("kids"), Flags: wire.FlagDeclareDelete}).Append(nil))
	f.equal(f.node.tenants.Describe()[0].MessageBytes < before.MessageBytes/10, true)
}

// publishesOfJob returns how many publishes of a running job are stored before
// one is refused with the code.
func (f *flows) publishesOfJob(value string, refusal wire.Code) int {
	publish := operator.Publish{Topic: "q", Value: []byte(value), Headers: wire.AppendHeader(nil, joboption.HeaderParent, "j")}
	for n := 0; ; n++ {
		if a := f.ask(query.New(publish)); a.Code != wire.CodeOK {
			f.equal(a.Code, refusal)
			return n
		}
	}
}

// Goal: a running job may publish until messages have used half of the margin,
// whatever part of the rest results have taken.
func TestQuotaAdmitsPublishesOfJobs(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users = quotaOn("q") })
	f.finish(f.newJob(), tenthOfQuota)
	for f.publishTo("q", tenthOfQuota) == "" {
	}
	f.equal(f.publishesOfJob(tenthOfQuota, wire.CodeQuotaExceeded), 3)
}

// Goal: a running job may publish into a quarter of the reserve.
func TestFullDiskAdmitsPublishesOfJobs(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Store.ReserveBytes = 256 << 20 })
	f.newJob()
	f.disk.SetCapacity(f.disk.Used() + 32<<20)
	f.until("low space", func() bool { return f.node.space.low })
	f.equal(f.publishesOfJob("1", wire.CodeStorageHighWatermark), 0)

	f.disk.SetCapacity(f.disk.Used() + 200<<20)
	f.pass(5 * clock.Second)
	plain := f.ask(query.New(operator.Publish{Topic: "q"}))
	f.equal(plain.Code, wire.CodeStorageHighWatermark)
	f.equal(f.publishesOfJob(strings.Repeat(tenthOfQuota, 6), wire.CodeStorageHighWatermark) > 0, true)
	f.equal(f.node.space.free > f.node.space.reserve*2/3, true)
}

// Goal: on a full disk, too, a step that has run is saved and the next one
// waits. So do new jobs of its task, but the rest of the queue drains.
func TestFullDiskMakesJobsWait(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Store.ReserveBytes = 256 << 20 })
	f.set("q", op.SettingAttempts, 1)
	for _, task := range []string{"flow", "flow", "plain", "flow", "plain"} {
		headers, _ := joboption.Encode(api.Options{Task: task})
		f.p.ok((&wire.Pub{TopicID: 1, Flags: wire.FlagPubHeaders, Headers: headers}).Append(nil))
	}
	j := f.receive("q")
	f.disk.SetCapacity(f.disk.Used() + 32<<20)
	f.until("low space", func() bool { return f.node.space.low })

	saves := f.saveUntilRefused(j, strings.Repeat(tenthOfQuota, 6), "disk")
	f.equal(saves > 1, true)
	f.equal(f.node.view.LastSeq(1, op.StepsPartition), op.Sequence(saves))
	f.fail(j)
	for _, want := range []uint64{3, 5} {
		plain := f.receive("q")
		f.equal(plain.Sequence, want)
		f.finish(plain, "")
	}
	f.await("q")
	f.pass(15 * clock.Second)
	f.equal(f.node.view.Counts(op.GroupID(j.GroupID), 0, broker{f.node}.LogTime()).InFlight, uint64(0))
	f.equal(f.explainQ().Holds, inspect.Hold("no_room"))

	f.disk.SetCapacity(1 << 30)
	f.pass(20 * clock.Second)
	for _, j := range []flowJob{f.delivered(), f.receive("q"), f.receive("q")} {
		f.equal(f.save(j, "next", "1"), flowResult{})
	}
}

// Goal: in no format and no state does Apply store a value that was cut.
func TestCutValueIsNeverStored(t *testing.T) {
	for version := format.OldestServed; version <= format.Newest; version++ {
		f := newFlows(t, func(c *Config) { c.Settings.Version = version })
		try := func(j flowJob, kind op.WorkflowAction, name string, opening op.Sequence) {
			c := op.WorkflowChange{
				Action: kind, Name: []byte(name), Value: []byte(tenthOfQuota), Delivery: op.DeliveryID(j.DeliveryID),
				Job: op.Origin{Group: op.GroupID(j.GroupID), Sequence: op.Sequence(j.Sequence)},
			}
			if opening != 0 {
				c.Question, c.Opening = true, opening
			}
			b, before := broker{f.node}, f.node.view.LastSeq(1, op.StepsPartition)
			f.equal(b.doWithoutRecord(&op.Op{Kind: op.KindPublish, Workflow: c.Append(nil)}), false) // a join is refused whole
			o := op.Op{Kind: op.KindWorkflow, Workflow: c.Append(nil)}
			b.doWithoutRecord(&o)
			cutRefusedValue(&o)
			f.equal(len(o.WorkflowChange().Value), refusedValueBytes)
			f.equal(b.Propose(&o, noRef), wire.CodeOK)
			f.publishTo("kids", "") // it is applied after o
			f.equal(f.node.view.LastSeq(1, op.StepsPartition), before)
		}

		j, waiting, asking := f.newJob(), f.newJob(), f.newJob()
		try(j, op.WorkflowSave, "first", 0)
		f.save(j, "done", "1")
		f.mustCall(j, "failed", wire.WorkflowRequest{Action: wire.WorkflowFail, Value: []byte("{}")})
		f.mustCall(j, "begun", wire.WorkflowRequest{Action: wire.WorkflowBeginStep})
		for range 2 {
			for _, name := range []string{"new", "done", "failed", "begun"} {
				try(j, op.WorkflowSave, name, 0)
			}
			try(j, op.WorkflowSignal, "go", 0)
			f.cancel(j)
		}
		f.equal(f.waitForSignal(waiting).Suspended, true)
		try(waiting, op.WorkflowSignal, "go", 0)
		f.mustCall(asking, "go", wire.WorkflowRequest{Action: wire.WorkflowWaitSignal, Question: true})
		try(asking, op.WorkflowSignal, "go", f.node.view.LastSeq(1, op.StepsPartition))
	}
}

// newTenant returns flows whose queues q and kids have a quota.
func newTenant(t *testing.T, storage access.Storage) *flows {
	storage.Topics = []string{"q", "kids"}
	all := flowUser("all", permission.Any)
	all.Rules = []access.Rule{{Rights: permission.Any, Pattern: access.Everything}}
	users, _ := access.New([]access.User{all, {Name: "team", Storage: storage}})
	f := newFlows(t, func(c *Config) { c.Session.Users, c.Store.SegmentMaxBytes, c.HistoryMaxBytes = users, 64<<20, 1<<40 })
	f.set("q", op.SettingRetentionGrace, 0)
	f.set("kids", op.SettingRetentionGrace, 0)
	return f
}

func (f *flows) tenant() api.Tenant { return f.node.tenants.Describe()[0] }

// warnings returns what the console and /healthz would show.
func (f *flows) warnings() (all string) {
	for _, use := range (source{f.node}).Broker().Limits {
		if use.IsHigh() {
			all += use.Warning() + "\n"
		}
	}
	return all
}

// runLoggedJob adds about 16 KB to the history of a queue, and nothing else.
func (f *flows) runLoggedJob(queue string) {
	f.equal(f.publishTo(queue, "1"), "")
	recorded{f}.ackWith(f.receive(queue).Ack(), strings.Repeat("x", 16_000))
	f.pass(20 * clock.Millisecond)
}

const historyQuota = 8 << 20

// Goal: a tenant with history runs through ten times its quota, and through
// power losses, without a refused publish. It keeps nine tenths of its quota in
// history, and its quiet queue loses none.
func TestHistoryYieldsToQuota(t *testing.T) {
	testtime.Heavy(t)
	f := newTenant(t, access.Storage{MaxBytes: historyQuota})
	f.set("q", op.SettingHistory, weekMillis)
	f.set("kids", op.SettingHistory, weekMillis)
	f.runLoggedJob("kids")
	for i := range 10 * historyQuota / 16_000 {
		f.runLoggedJob("q")
		if i%2000 == 1999 {
			f.crash(simdisk.PowerLoss)
			f.login("all")
		}
		stored := f.tenant().StoredBytes
		if hasTrimmed := f.node.view.History().Span(topicQ).First > 1; hasTrimmed && stored < historyQuota*9/10 || stored > historyQuota*3/2 {
			t.Fatalf("after %d jobs, %d bytes are stored", i, stored)
		}
	}
	f.pass(4 * clock.Second)
	f.equal(f.tenant().StoredBytes <= historyQuota, true)
	f.equal(f.node.view.History().Span(topicKids).First, op.Sequence(1))
	wantWords(t, f.warnings(), `MiB of 8.0 MiB): at the limit, the oldest history of user "team" is trimmed`)
}

// Goal: a tenant that stays at 90% loses no history. Nor does one whose backlog
// alone fills the quota, as long as the history fits into the margin.
func TestHistoryYieldsOnlyIfItHelps(t *testing.T) {
	for _, c := range []struct {
		historyPercent int64
		backlogBytes   int
		refusal        string
	}{{90, 0, ""}, {10, historyQuota, reason.StoredRoom}} {
		f := newTenant(t, access.Storage{MaxBytes: historyQuota})
		f.set("q", op.SettingHistory, weekMillis)
		for f.tenant().StoredBytes < historyQuota*c.historyPercent/100 {
			f.runLoggedJob("q")
		}
		f.equal(f.publishTo("kids", strings.Repeat("1", c.backlogBytes)), "")
		f.pass(2 * clock.Minute)
		f.equal(f.publishTo("q", ""), c.refusal)
		f.equal(f.node.view.History().Span(topicQ).First, op.Sequence(1))
	}
}

// Goal: a refusal names the largest kind of data, and the setting that it
// advises frees the quota.
func TestQuotaNamesLargestKind(t *testing.T) {
	large := strings.Repeat(tenthOfQuota, 11)
	for _, c := range []struct {
		kind, advice string
		freedBy      op.Setting
		fill         func(*flows)
	}{
		{"results", "topics set TOPIC keep_finished_ms=1s", op.SettingKeepFinished, func(f *flows) { f.finish(f.newJob(), large) }},
		{"steps", "topics set TOPIC keep_finished_ms=1s", op.SettingKeepFinished, func(f *flows) {
			j := f.newJob()
			f.save(j, "a", large)
			f.finish(j, "")
		}},
		{"dead_letters", "purge them, or set dlq_retention_ms", op.SettingDeadLetterRetention, func(f *flows) {
			f.publishTo("q", large)
			f.reject(f.receive("q"))
		}},
	} {
		f := newTenant(t, access.Storage{MaxBytes: 100_000})
		c.fill(f)
		f.pass(5 * clock.Second)
		refusal := f.try((&wire.Pub{TopicID: uint16(topicKids)}).Append(nil))
		wantWords(t, string(refusal.Message), "the largest kind of data is "+c.kind)
		wantWords(t, string(refusal.Message), c.advice)
		wantWords(t, f.warnings(), `user "team" are refused; its largest kind of data is `+c.kind)
		if text := limits.TextStepsQuota + f.node.tenants.Advice(topicQ, tenants.NoPublishes); len(text) > wire.MaxErrMessage {
			t.Errorf("an error cannot hold %q", text)
		}
		f.set("q", c.freedBy, 1000)
		f.pass(10 * clock.Second)
		f.equal(f.publishTo("kids", ""), "")
	}
}

// Goal: a user's max_delayed counts over its topics, also within one commit and
// after a restart. It stops no other publish, and ends when the delays do.
func TestOwnMaxDelayed(t *testing.T) {
	f := newTenant(t, access.Storage{MaxBytes: 1 << 20, MaxDelayed: 5})
	other := op.TopicID(f.p.declare("other", 1))
	delayed := func(topic op.TopicID) []byte {
		return (&wire.Pub{TopicID: uint16(topic), Flags: wire.FlagPubDelay, DelayMillis: 60_000}).Append(nil)
	}
	why := func(topic op.TopicID) string {
		e := f.try(delayed(topic))
		return reason.Of(e.Code, string(e.Message))
	}
	f.equal(why(topicKids), "")
	f.equal(f.warnings(), "")
	f.p.send(slices.Repeat(delayed(topicQ), 10))
	f.pass(100 * clock.Millisecond)
	f.equal(f.node.view.Delays().DelayedIn(topicQ, 0), uint64(4))

	f.restartCold()
	f.login("all")
	f.equal(why(topicKids), reason.DelayedRoom)
	wantWords(t, f.warnings(), `user_max_delayed is used (5 of 5): at the limit, publishes with a delay to the topics of user "team"`)
	f.equal(why(other), "")
	f.equal(f.publishTo("q", ""), "")
	f.pass(65 * clock.Second)
	f.login("all") // the connection has timed out
	f.equal(why(topicQ), "")
}

// Goal: without a limit of its own, a tenant may use all of max_delayed. The
// warning names it, and counts as the broker does.
func TestDelayedWarningNamesTenant(t *testing.T) {
	f := newFlows(t, func(c *Config) { c.Session.Users, c.Session.MaxDelayed = quotaOn("kids"), 10 })
	for range 4 {
		f.p.ok((&wire.Pub{TopicID: uint16(topicKids), Flags: wire.FlagPubDelay, DelayMillis: 60_000}).Append(nil))
	}
	f.publishTo("kids", "")
	f.receive("kids") // the group goes past them
	f.pass(2 * clock.Second)
	wantWords(t, f.warnings(), `(8 of 10): at the limit, publishes with a delay are refused; the largest tenant is user "team" with 8`)
}

// Goal: a few small steps do not keep the large ones around them charged, even
// if they are the majority. A segment whose large steps stay is not rewritten.
func TestCompactionWeighsBytes(t *testing.T) {
	for _, largeStays := range []bool{false, true} {
		f := newTenant(t, access.Storage{MaxBytes: 16 << 20})
		f.set("q", op.SettingKeepFinished, 1000)
		stays, goes := "1", strings.Repeat(tenthOfQuota, 20)
		if largeStays {
			stays, goes = goes, stays
		}
		sleeper := f.newJob()
		for i := range 12 {
			j := f.newJob()
			f.save(sleeper, fmt.Sprint("a", i), stays)
			f.save(j, "a", goes)
			f.save(sleeper, fmt.Sprint("b", i), stays)
			f.finish(j, "")
		}
		f.waitForSignal(sleeper)
		before := f.node.store.Bytes(topicQ, op.StepsPartition)
		f.pass(3 * clock.Minute)
		if after := f.node.store.Bytes(topicQ, op.StepsPartition); largeStays && after < before || !largeStays && after > 10_000 {
			t.Errorf("of %d bytes of steps, %d are left", before, after)
		}
		f.crash(simdisk.PowerLoss)
		f.login("all")
		f.equal(f.signal(sleeper, "").Code, wire.CodeOK)
		f.equal(string(f.steps(f.receive("q")).Items[0].Value), stays)
	}
}
