package machine

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// meter reports whether a metered step has suspended a job.
func (q *pricedQueue) meter(job op.Origin) bool {
	c := op.WorkflowChange{Action: op.WorkflowMeter, Job: job, Delivery: q.deliveryOf(job)}
	return q.must(op.Op{Kind: op.KindWorkflow, Workflow: c.Append(nil)}).Workflow.Suspended
}

func (q *pricedQueue) wantMeter(job op.Origin, suspends bool) {
	q.t.Helper()
	if got := q.meter(job); got != suspends {
		q.t.Fatalf("a metered step suspends %v: %t", job, got)
	}
}

// Goal: jobs wait at metered steps until the debt is repaid, in spite of free
// wakes. They resume one by one, when their lookups said, in the same attempt.
func TestMeteredStepsWait(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		a, b := q.withFreeWakes(q.add(0, "k", 4)), q.add(0, "k", 4)
		q.want(0, a, b)
		q.report(a, 6)
		q.wantMeter(a, false) // an empty bucket is no debt
		q.report(a, 15)
		for _, job := range []op.Origin{a, b, b} {
			q.wantMeter(job, true)
		}
		q.wantBalance(-5) // b has reported nothing, and got its estimate back once
		if wait := q.v.Budgets().Wait(a, q.prices[a], q.h.LogTime, 0); wait == nil || wait.WaitMs != 6000 {
			q.t.Fatalf("it waits for %+v", wait)
		}
		q.want(5999)
		q.want(1, a)
		q.end(a, op.KindNack, op.NackUnseen)
		q.want(0, b)
		q.wantBalance(-3)
		q.wantMeter(b, false) // the debt is its own estimate
		q.report(b, 0)
		q.want(0, a)
		if d, _ := q.v.Delivery(q.group, 0, b.Sequence); d.Attempts != 1 || d.Charges != 0 {
			q.t.Errorf("the wait has cost an attempt: %+v", d)
		}
	})
}

// Goal: a refund counts once and only for the key, and a later report is
// settled against what is left.
func TestRefundedEstimate(t *testing.T) {
	forBothRates(t, func(q *pricedQueue) {
		job := q.add(0, "k", 6)
		q.want(0, job, q.add(0, "k", 3))
		refund := op.NewRefund(job, q.deliveryOf(job))
		for range 2 {
			q.must(refund)
			q.want(0)
			q.wantBalance(map[op.Setting]int64{op.SettingMaxRate: 1, op.SettingMaxRatePerKey: 6}[q.rate])
		}
		q.report(job, 5)
		q.must(refund)
		q.wantBalance(2)
	})
}

// Goal: the reports of all runs add up and outlast the job. At the limit, the
// partition with the most costs loses its oldest.
func TestReportedCostsAreKept(t *testing.T) {
	q := newPriced(t, op.SettingMaxRate)
	q.set(op.SettingMaxRate, 0)
	jobs := []op.Origin{q.add(1, "", 5), q.add(0, "", 5), q.add(0, "", 5), q.add(0, "", 5)}
	q.dispatch(0)
	for _, cost := range []uint32{3, 7, 7} {
		q.report(jobs[0], cost)
	}
	q.end(jobs[0], op.KindNack, op.NackRetry)
	q.want(1, jobs[0])
	q.m.limits.EndedCosts = 3
	for i, job := range jobs {
		q.report(job, uint32(3-i))
		q.end(job, op.KindAck, 0)
	}
	q.want(0)
	for i, want := range []string{"10 true", "0 false", "1 true", "0 true"} {
		if got := fmt.Sprint(q.v.Budgets().ReportedCost(jobs[i])); got != want {
			t.Errorf("job %d has the cost %s, want %s", i, got, want)
		}
	}
	q.must(op.Op{Kind: op.KindTopicDelete, Name: []byte("q")})
	if n := q.m.shared.costs.jobs; n != 0 {
		t.Errorf("%d costs are counted without a queue", n)
	}
}

func newFairByCost(t *testing.T, slots uint64) *pricedQueue {
	q := newPriced(t, op.SettingMaxRate)
	q.set(op.SettingMaxRate, 0)
	q.set(op.SettingFair, 1)
	q.set(op.SettingFairByCost, 1)
	q.set(op.SettingMaxRunning, slots)
	return q
}

// Goal: keys with backlogs get equal cost, whether that is estimated or
// reported. A key that comes late gets no credit for the past.
func TestFairByCost(t *testing.T) {
	for _, c := range []struct {
		slots    uint64
		estimate uint32 // 0: it is exact
	}{{1, 0}, {4, 0}, {1, 1}, {1, 500}} {
		q, costs := newFairByCost(t, c.slots), map[op.Origin]uint32{}
		var spent map[uint32]int
		for i, key := range []string{"first", "late", ""} {
			cost := []uint32{100, 20, 50}[i]
			for n := range 100 {
				p := op.PartitionID(i)
				if key == "" {
					p = op.PartitionID(n % 2)
				}
				costs[q.add(p, key, cmp.Or(c.estimate, cost))] = cost
			}
			spent = map[uint32]int{}
			for range 48 / c.slots {
				for _, job := range q.dispatch(1) {
					spent[costs[job]] += int(costs[job])
					q.report(job, costs[job])
					q.end(job, op.KindAck, 0)
				}
			}
		}
		if max(spent[100], spent[20], spent[50])-min(spent[100], spent[20], spent[50]) > 150 {
			t.Errorf("%+v: the keys have spent %v", c, spent)
		}
	}
}

// Goal: a stream of new keys does not starve a key that has spent something.
func TestNewKeysStarveNoSpender(t *testing.T) {
	q := newFairByCost(t, 1)
	q.add(0, "old", 20)
	second := q.add(0, "old", 20)
	for i := range 30 {
		job := q.dispatch(1)[0]
		if job == second {
			return
		}
		q.end(job, op.KindAck, 0)
		q.add(0, fmt.Sprint(i), 20)
	}
	t.Error("the old key gets no second start")
}

// Goal: used keys are listed by their debts, and only counted after a restart.
// Their names take bounded memory.
func TestUsedKeys(t *testing.T) {
	q := newPriced(t, op.SettingMaxRatePerKey)
	q.limit("own", op.SettingMaxBurst, 20)
	for i, key := range []string{"refilled", "", "own", "debtor"} {
		q.add(0, key, uint32(1+5*i))
	}
	q.dispatch(0)
	for lost := range 2 {
		keys, unnamed := q.v.Budgets().UsedKeys(q.group, 10, q.h.LogTime+1000)
		if !slices.Equal(keys, []string{"debtor", "own", ""}[lost:]) || unnamed != lost {
			t.Errorf("the used keys are %q, and %d more", keys, unnamed)
		}
		q.want(0)
	}

	var names keyNames
	for key := range keyID(3 * keyNamesMax) {
		names.remember(groupKey{1, key}, []byte("k"))
	}
	if n := len(names.recent) + len(names.older); n != 2*keyNamesMax {
		t.Errorf("%d names are kept", n)
	}
}
