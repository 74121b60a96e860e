package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// pricedQueue is a queue with two partitions, and a leader that knows the
// prices of its jobs.
type pricedQueue struct {
	*oneKey
	rate   op.Setting
	prices map[op.Origin]uint32
	looks  int // at records
}

// perSecond is a rate at which a bucket regains a cost of 1 each second.
const perSecond = 3600

// newPriced returns a queue whose rate is perSecond, with a burst of 10.
func newPriced(t *testing.T, rate op.Setting) *pricedQueue {
	l := newLog(t, op.Settings{Version: format.VersionNinth})
	l.h.LogTime = 1
	settings := op.Overrides("").With(op.SettingBackoffBase, 0).With(op.SettingAttempts, 0).With(rate, perSecond).With(op.SettingMaxBurst, 10)
	c := op.Configuration{Topic: "q", Create: true, Queue: true, Partitions: 2, Settings: settings}
	return &pricedQueue{oneKey: &oneKey{log: l, group: l.must(c.Op()).Group}, rate: rate, prices: map[op.Origin]uint32{}}
}

func forBothRates(t *testing.T, test func(*pricedQueue)) {
	for _, s := range bothRates {
		t.Run(s.String(), func(t *testing.T) { test(newPriced(t, s)) })
	}
}

func (q *pricedQueue) add(p op.PartitionID, key string, cost uint32) op.Origin {
	res := q.must(op.Op{Kind: op.KindPublish, Topic: 1, Partition: p, Key: []byte(key)})
	job := op.Origin{Group: q.group, Partition: p, Sequence: res.Sequence}
	q.prices[job] = (cost - 1) << 1
	return job
}

func (q *pricedQueue) withFreeWakes(job op.Origin) op.Origin {
	q.prices[job] |= 1
	return job
}

// dispatch starts all jobs that a plan yields some time later.
func (q *pricedQueue) dispatch(after op.LogMillis) (started []op.Origin) {
	q.t.Helper()
	q.h.LogTime += after
	var plan Plan
	for !plan.Begin(q.v, q.group, q.h.LogTime, false) {
	}
	o := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: q.delivery + 1}
	for next, ok := plan.Next(); ok; next, ok = plan.Next() {
		job := op.Origin{Group: q.group, Partition: next.Partition, Sequence: next.Sequence}
		q.looks++
		if plan.Afford(q.prices[job], 0) {
			plan.Take()
			q.delivery++
			o.AppendStep(op.Step{Partition: job.Partition, Sequence: job.Sequence, Receive: 1, Price: q.prices[job]})
			started = append(started, job)
		}
	}
	if got := q.must(o).Count; int(got) != len(started) {
		q.t.Fatalf("%d of the planned jobs %v start", got, started)
	}
	return started
}

// want is dispatch on a new leader, which begins with a checkpoint.
func (q *pricedQueue) want(after op.LogMillis, jobs ...op.Origin) {
	q.t.Helper()
	q.m.BeginCheckpoint()
	q.m = q.checkpoint(q.m.EncodeMetadata(nil), func() {})
	q.v = q.m.View()
	if got := q.dispatch(after); fmt.Sprint(got) != fmt.Sprint(jobs) {
		q.t.Fatalf("%v start, want %v", got, jobs)
	}
}

func (q *pricedQueue) wantBalance(want int64) {
	q.t.Helper()
	// The bucket without a rate has none.
	if got := q.v.Budgets().GroupLimit(q.group, q.h.LogTime).Balance + q.v.Budgets().KeyLimit(q.group, "k", q.h.LogTime).Balance; got != want {
		q.t.Fatalf("the balance is %d, want %d", got, want)
	}
}

func (q *pricedQueue) deliveryOf(job op.Origin) op.DeliveryID {
	d, _ := q.v.Delivery(q.group, job.Partition, job.Sequence)
	return d.Delivery
}

func (q *pricedQueue) report(job op.Origin, cost uint32) {
	q.must(op.NewCharge(job, q.deliveryOf(job), cost))
}

func (q *pricedQueue) end(job op.Origin, kind op.Kind, reason uint8) {
	q.must(op.Op{Kind: kind, Reason: reason, Group: q.group, Partition: job.Partition, Sequence: job.Sequence, Delivery: q.deliveryOf(job)})
}

// sleep suspends a job for a millisecond.
func (q *pricedQueue) sleep(job op.Origin) {
	c := op.WorkflowChange{Action: op.WorkflowWaitTime, Job: job, Delivery: q.deliveryOf(job), Name: fmt.Append(nil, q.delivery), Millis: 1}
	q.must(op.Op{Kind: op.KindWorkflow, Workflow: c.Append(nil)})
}

func (q *pricedQueue) limit(key string, s op.Setting, value uint64) {
	q.must(op.NewLimit(1, q.group, op.LimitChange{Key: key, Limits: op.Overrides("").With(s, value)}))
}

// Goal: a start and a retry take the job's cost, and an unseen job gets it
// back. A cheap job does not overtake, and Apply checks the cost too.
func TestStartsTakeTheirCost(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		a, b, cheap := q.add(0, "k", 6), q.add(0, "k", 6), q.add(0, "k", 1)
		q.want(0, a)
		early := op.Op{Kind: op.KindDeal, Group: q.group, Delivery: 99}
		early.AppendStep(op.Step{Sequence: b.Sequence, Price: q.prices[b]})
		q.must(early)
		q.wantBalance(4)
		q.want(1999)
		q.want(1, b)
		q.want(1000, cheap)
		q.end(a, op.KindNack, op.NackRetry)
		q.want(5999)
		q.want(1, a)
		q.end(a, op.KindNack, op.NackUnseen)
		q.wantBalance(6)
	})
}

// Goal: a job above the burst starts at a full bucket. Its debt outlasts
// changes of the settings, until it is repaid or cleared.
func TestDebt(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		cheap, dear, next := q.add(0, "k", 1), q.add(0, "k", 100), q.add(0, "k", 1)
		q.want(0, cheap)
		q.want(999)
		q.want(1, dear)
		q.wantBalance(-90)
		q.set(op.SettingMaxBurst, 5)
		q.set(q.rate, 2*perSecond)
		q.want(10_000)
		q.wantBalance(-70)
		for _, key := range []string{"", "k"} {
			q.must(op.NewLimit(1, q.group, op.LimitChange{Key: key, ClearDebt: true}))
		}
		q.want(499)
		q.want(1, next)
	})
}

// Goal: the largest costs at the slowest rate do not overflow into a credit.
func TestLargestDebt(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		a, b, c := q.add(0, "k", 1), q.add(0, "k", 1), q.add(0, "k", 1)
		q.want(0, a, b, c)
		q.add(0, "k", wire.MaxCost)
		q.report(a, wire.MaxCost)
		monthly, _ := op.Rate{Starts: 1, PeriodMillis: 31 * 24 * hourMillis}.Value()
		q.set(q.rate, monthly)
		q.set(op.SettingMaxBurst, wire.MaxCost)
		for _, job := range []op.Origin{b, c} {
			q.want(hourMillis)
			q.report(job, wire.MaxCost)
		}
		q.want(hourMillis)
	})
}

// Goal: a report is settled once, never above the burst, only against what was
// taken, and only while its run lasts.
func TestReportedCost(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		job := q.add(0, "k", 8)
		q.want(0, job)
		for _, x := range [][2]int64{{3, 7}, {3, 7}, {14, -4}, {3, -4}, {14, -4}} {
			q.report(job, uint32(x[0]))
			q.want(0)
			q.wantBalance(x[1])
		}
		q.end(job, op.KindNack, op.NackUnseen)
		q.apply(op.NewCharge(job, q.deliveryOf(job), 50))
		q.wantBalance(-4)

		q.want(14_000, job)
		q.want(5000)
		q.report(job, 0)
		q.wantBalance(10)

		q.set(op.SettingFair, 1)
		q.set(q.rate, 0)
		unmetered := q.add(0, "k", 8)
		q.want(0, unmetered)
		q.set(q.rate, perSecond)
		q.report(unmetered, 3)
		q.wantBalance(7)
	})
}

// Goal: a wake costs 1, also after it came back unseen. A free one starts in
// spite of a debt and of jobs that wait, and its retry has the full cost.
func TestCostOfWakes(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		paid, free := q.add(0, "k", 4), q.withFreeWakes(q.add(0, "k", 4))
		q.want(0, paid, free)
		q.sleep(paid)
		q.want(2, paid)
		q.end(paid, op.KindNack, op.NackUnseen)
		q.want(0, paid)
		q.wantBalance(1)

		q.report(paid, 5)
		q.sleep(paid)
		q.sleep(free)
		q.want(2, free)
		q.end(free, op.KindNack, op.NackUnseen)
		if n := q.v.Startable(q.group, 2, q.h.LogTime); n != 1 {
			q.t.Errorf("%d jobs want a worker, want the free wake", n)
		}
		q.want(0, free)
		q.wantBalance(-3)
		q.end(free, op.KindNack, op.NackRetry)
		q.want(4000, paid)
		q.want(3000)
		q.want(1000, free)
	})
}

// Goal: a dear job starts, and starts again, in a flood of cheap jobs, retries
// and free wakes, whichever keys and partitions those have.
func TestCheapJobsStarveNoDearOne(t *testing.T) {
	for variant := range 16 {
		forBothRates(t, func(q *pricedQueue) {
			key, part := []string{"k", ""}[variant&1], op.PartitionID(variant&1)
			// Beside other keys, only fair gives the jobs without a key turns
			// between partitions (cost.md, "Buckets").
			needsFair := key == "" && variant&4 != 0 && q.rate == op.SettingMaxRatePerKey
			if variant&2 != 0 || needsFair {
				q.set(op.SettingFair, 1)
			}
			seen, dear := map[op.Origin]int{}, op.Origin{}
			for round := 0; seen[dear] < 2; round++ {
				if round == 400 {
					q.t.Fatalf("variant %d: the dear job has started %d times", variant, seen[dear])
				}
				q.withFreeWakes(q.add(part, key, 1))
				if variant&4 != 0 {
					q.add(op.PartitionID(round%3%2), fmt.Sprint("other", round%3), 1)
				}
				if round == 12 {
					dear = q.add(0, key, 10)
				}
				for _, job := range q.dispatch(500) {
					seen[job]++
					switch {
					case seen[job] > 1:
						q.end(job, op.KindAck, 0)
					case job != dear && variant&8 != 0:
						q.sleep(job)
					default:
						q.end(job, op.KindNack, op.NackRetry)
					}
				}
			}
		})
	}
}

// Goal: keys that save up for a job cost later dispatches nothing, and a key
// goes on when that job is cancelled.
func TestSavingKeysAreNotVisited(t *testing.T) {
	q := newPriced(t, op.SettingMaxRatePerKey)
	var dear, behind op.Origin
	for i := range 50 {
		q.add(0, fmt.Sprint(i), 5)
		dear, behind = q.add(0, fmt.Sprint(i), 10), q.add(0, fmt.Sprint(i), 2)
	}
	q.dispatch(0)
	q.looks = 0
	cancel := op.NewJobsOp(op.KindCancel, 1, q.group, 0, wire.JobAny)
	cancel.AppendJob(dear.Sequence)
	q.must(cancel)
	if got := q.dispatch(4999); len(got) != 1 || got[0] != behind || q.looks != 1 {
		t.Errorf("%v start after %d looks, want %v after one", got, q.looks, behind)
	}
	if got := q.dispatch(1); len(got) != 49 {
		t.Errorf("%d jobs start with full buckets, want 49", len(got))
	}
}

// Goal: a key's own rate, burst and concurrency replace those of its queue,
// until they are removed.
func TestKeyLimits(t *testing.T) {
	q := newPriced(t, op.SettingMaxRatePerKey)
	long := strings.Repeat("x", wire.MaxKeyLen)
	q.limit(long, op.SettingMaxBurst, 20)
	q.limit("fast", op.SettingMaxRatePerKey, 10*perSecond)
	q.limit("endless", op.SettingMaxRatePerKey, 0)
	q.limit("single", op.SettingMaxRunningPerKey, 1)
	q.want(0, q.add(0, "k", 10), q.add(0, long, 10), q.add(0, long, 10), q.add(0, "fast", 10), q.add(0, "endless", 99), q.add(0, "endless", 99))
	q.add(0, "k", 10)
	q.want(1000, q.add(0, "fast", 10), q.add(0, "single", 1))
	second := q.add(0, "single", 1)
	q.want(0)
	q.must(op.NewLimit(1, q.group, op.LimitChange{Key: "single"}))
	if got := q.dispatch(0); len(got) != 1 || got[0] != second {
		t.Errorf("%v start without the limit, want %v", got, second)
	}

	listed := map[string]bool{}
	for key := q.v.Budgets().NextLimitedKey(q.group, ""); key != ""; key = q.v.Budgets().NextLimitedKey(q.group, key) {
		listed[key] = q.v.Budgets().KeyLimit(q.group, key, 0).Own
	}
	if len(listed) != 3 || !listed[long] || !listed["fast"] || !listed["endless"] {
		t.Errorf("the keys with limits are %v", listed)
	}
}

// Goal: at the limit of keys, only a further key is refused. A deleted queue
// gives its share back.
func TestLimitedKeysMax(t *testing.T) {
	q := newPriced(t, op.SettingMaxRatePerKey)
	set := func(key int, limits op.Overrides, want wire.Code) {
		var res Result
		q.m.changeLimit(new(op.NewLimit(1, q.group, op.LimitChange{Key: fmt.Sprint(key), Limits: limits})), &res)
		if res.Code != want {
			t.Fatalf("key %d: %v, want %v", key, res.Code, want)
		}
	}
	some := op.Overrides("").With(op.SettingMaxBurst, 5)
	for key := range wire.MaxLimitedKeys {
		set(key, some, wire.CodeOK)
	}
	set(-1, some, wire.CodeQuotaExceeded)
	set(-1, "", wire.CodeOK)
	set(0, some, wire.CodeOK)
	set(0, "", wire.CodeOK)

	const ofOthers = wire.MaxLimitedKeysInAll - wire.MaxLimitedKeys + 1
	q.m.shared.tally.limitedKeys += ofOthers
	set(-1, some, wire.CodeQuotaExceeded)
	q.m.shared.tally.limitedKeys -= ofOthers
	set(-1, some, wire.CodeOK)
	q.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("q")})
	if n := q.m.shared.tally.limitedKeys; n != 0 {
		t.Errorf("%d keys are counted without a queue", n)
	}
}

// Goal: a dear job is looked at again when it expires, so that the jobs behind
// it do not wait until its bucket could have paid for it.
func TestAwaitedJobExpires(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		q.want(0, q.add(0, "k", 5))
		dear, now := q.add(0, "k", 10), q.h.LogTime
		var plan Plan
		for _, at := range []op.LogMillis{now, now + 100} {
			for !plan.Begin(q.v, q.group, at, false) {
			}
			if job, _ := plan.Next(); job.Sequence != dear.Sequence || plan.Afford(q.prices[dear], 100) {
				q.t.Fatalf("at %d the plan yields %+v", at, job)
			}
			plan.Next()
			if wake, _ := plan.Wake(); wake != at+100 {
				q.t.Fatalf("at %d the plan sleeps until %d", at, wake)
			}
		}
	})
}
