package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// rate is a setting of max_rate or max_rate_per_key, with max_burst.
type rate struct {
	op.Rate
	burst int64
}

// A bucket counts in billionths of a cost of 1. bucketRounding is far above
// what the model and the broker lose by rounding.
const (
	wholeStart     = 1_000_000_000
	bucketRounding = wholeStart / 100_000
)

// level is how much of a bucket is used. A part of that may be a debt.
type level struct{ used, debt int64 }

func (r rate) levelOf(used int64) level { return level{max(used, 0), max(used-r.burst*wholeStart, 0)} }

// usedAfter returns how much is still used some ms later.
func (r rate) usedAfter(l level, millis int64) int64 {
	if r.Starts == 0 {
		return 0
	}
	used, period := min(l.used-l.debt, r.burst*wholeStart)+l.debt, int64(r.PeriodMillis)
	regained := min(millis*int64(r.Starts), (used/wholeStart+1)*period)
	return max(used-regained/period*wholeStart-regained%period*wholeStart/period, 0)
}

// usedMax returns how much may be used when a job with a cost starts.
func (r rate) usedMax(cost int64) int64 { return max(r.burst-cost, 0) * wholeStart }

// rateModel has the charges under one of a group's rates.
type rateModel struct {
	keys     map[string]keyCharges // those of max_rate are under ""
	downtime op.LogMillis          // by which the times of charges are ahead of log time
}

// keyCharges is the charges of one key. They are checked by intervals while the
// rate stays, and by a token bucket over its changes.
type keyCharges struct {
	rate      rate        // of the last one
	charges   []timedCost // since the rate has changed
	last      int64
	deal      op.DeliveryID // the first id of the last start's batch; 0 in format 5
	corrected bool          // since then, so an unseen job may get nothing back
	// least and most bound the level after the last one. They differ because
	// any start may let the broker forget an idle key, which a lower rate would
	// have held back.
	least, most level
}

// timedCost is a charge. A refund or a cleared debt is a negative one.
type timedCost struct{ at, cost int64 }

func (k *keyCharges) charge(r rate, now, cost int64) {
	if r != k.rate {
		k.charges = nil
	}
	k.charges = append(slices.Clip(k.charges), timedCost{now, cost}) // a clone has the same array
	k.least = r.levelOf(r.usedAfter(k.least, now-k.last) + cost*wholeStart)
	k.most = r.levelOf(r.usedAfter(k.most, now-k.last) + cost*wholeStart)
	k.rate, k.last = r, now
}

// used bounds how much of a key's bucket is used at a log time.
func (m *rateModel) used(r rate, key string, at op.LogMillis) (least, most int64) {
	k := m.keys[key]
	millis := int64(at+m.downtime) - k.last
	return r.usedAfter(k.least, millis), r.usedAfter(k.most, millis)
}

// mayAllow reports whether one more start at a log time keeps the rate. The
// cost charged in any interval is at most the rate times its length, plus the
// larger of the burst and the last job's cost, plus what was refunded or
// cleared.
func (m *rateModel) mayAllow(r rate, key string, cost int64, at op.LogMillis) bool {
	k, now := m.keys[key], int64(at+m.downtime)
	if r.Starts == 0 || r != k.rate && k.deal == 0 {
		return true
	}
	excess := cost - max(r.burst, cost)
	for _, from := range slices.Backward(k.charges) {
		excess += from.cost
		if r == k.rate && excess*int64(r.PeriodMillis) > max(now-from.at, 0)*int64(r.Starts) {
			return false
		}
	}
	least, _ := m.used(r, key, at)
	return least <= r.usedMax(cost)+bucketRounding
}

// mustAllow reports whether the rate is no reason to hold a start back.
func (m *rateModel) mustAllow(r rate, key string, cost int64, at op.LogMillis) bool {
	_, most := m.used(r, key, at)
	return m.keys[key].most.used == 0 || most <= r.usedMax(cost)
}

// add counts a start. In format 5, one under another rate begins anew.
func (m *rateModel) add(rateOf func(key string) rate, key string, cost int64, at op.LogMillis, deal op.DeliveryID) {
	now := int64(at + m.downtime)
	for name, k := range m.keys { // order-free: each on its own
		r := rateOf(name)
		if r != k.rate {
			k.charges = nil
		}
		if r != k.rate && deal == 0 {
			k.most = level{}
		}
		k.least = r.levelOf(r.usedAfter(k.least, 0))
		if r != k.rate && k.deal == 0 || r.usedAfter(k.least, now-k.last) <= bucketRounding {
			k.least = level{}
		}
		m.keys[name] = k
	}
	if rateOf(key).Starts == 0 {
		delete(m.keys, key)
		return
	}
	k := m.keys[key]
	k.charge(rateOf(key), now, cost)
	k.deal, k.corrected = deal, false
	m.set(key, k)
}

func (m *rateModel) set(key string, k keyCharges) {
	if m.keys == nil {
		m.keys = map[string]keyCharges{}
	}
	m.keys[key] = k
}

// refund takes back a start of a key's last batch, and reports whether the
// delivery is such a one.
func (m *rateModel) refund(key string, id op.DeliveryID, cost int64) bool {
	k := m.keys[key]
	if k.deal == 0 || id < k.deal {
		return false
	}
	less := func(l level) level { return level{max(l.used-cost*wholeStart, 0), max(l.debt-cost*wholeStart, 0)} }
	k.charges = append(slices.Clip(k.charges), timedCost{k.last, -cost})
	k.least = less(k.least)
	if !k.corrected {
		k.most = less(k.most)
	}
	m.keys[key] = k
	return true
}

// correct settles the difference between a report and what its run was charged.
func (m *rateModel) correct(r rate, key string, difference int64, at op.LogMillis) {
	if k := m.keys[key]; r.Starts != 0 {
		k.charge(r, int64(at+m.downtime), difference)
		k.corrected = true
		m.set(key, k)
	}
}

// doubt is correct for a change that the broker may or may not have made.
func (m *rateModel) doubt(key string, difference int64, at op.LogMillis) {
	k := m.keys[key]
	most := k.most.used + max(difference, 0)*wholeStart
	m.set(key, keyCharges{rate: k.rate, last: int64(at + m.downtime), deal: k.deal, corrected: true, most: level{most, most}})
}

// clearDebt reports whether a key has certainly had a debt.
func (m *rateModel) clearDebt(r rate, key string, at op.LogMillis) bool {
	least, most := m.used(r, key, at)
	whole := r.burst * wholeStart
	if least <= whole+bucketRounding {
		if most > whole-bucketRounding {
			m.doubt(key, 0, at)
		}
		return false
	}
	m.correct(r, key, -(most-whole)/wholeStart-1, at)
	k := m.keys[key]
	k.least, k.most = level{used: whole}, level{used: whole}
	m.keys[key] = k
	return true
}

func (m *rateModel) clone() rateModel {
	c := rateModel{downtime: m.downtime}
	for key, k := range m.keys { // order-free: a copy
		c.set(key, k)
	}
	return c
}
