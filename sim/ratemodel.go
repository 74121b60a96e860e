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

// A bucket counts in billionths of a start. bucketRounding is far above what
// the model and the broker lose by rounding.
const (
	wholeStart     = 1_000_000_000
	bucketRounding = wholeStart / 100_000
)

// usedAfter returns how much of the burst is still used some ms later.
func (r rate) usedAfter(used, millis int64) int64 {
	regained := min(millis*int64(r.Starts), r.burst*int64(r.PeriodMillis))
	return min(used, r.burst*wholeStart) - regained*wholeStart/int64(r.PeriodMillis)
}

// rateModel has the starts under one of a group's rates.
type rateModel struct {
	rate rate                 // of the last start
	keys map[string]keyStarts // those of max_rate are under ""

	downtime op.LogMillis // by which the times of starts are ahead of log time
}

// keyStarts is the starts of one key. They are checked by windows while the
// rate stays, and by a token bucket over its changes.
type keyStarts struct {
	times []int64 // since the rate has changed
	last  int64
	deal  op.DeliveryID // the first id of the last one's batch; 0 in format 5
	// least and most bound the burst that was used after the last one. They
	// differ because any start may let the broker forget an idle key, which a
	// lower rate would have held back.
	least, most int64
}

// mayAllow reports whether one more start at a log time keeps the rate.
func (m *rateModel) mayAllow(r rate, key string, at op.LogMillis) bool {
	k, now := m.keys[key], int64(at+m.downtime)
	if r.Starts == 0 || r != m.rate && k.deal == 0 {
		return true
	}
	for i, from := range k.times {
		// No window has more than rate × window + burst starts.
		excess := int64(len(k.times)-i+1) - r.burst
		if r == m.rate && excess*int64(r.PeriodMillis) > max(now-from, 0)*int64(r.Starts) {
			return false
		}
	}
	return r.usedAfter(k.least, now-k.last) <= (r.burst-1)*wholeStart+bucketRounding
}

// mustAllow reports whether the rate is no reason to hold a start back.
func (m *rateModel) mustAllow(r rate, key string, at op.LogMillis) bool {
	k := m.keys[key]
	return r.Starts == 0 || k.most == 0 || r.usedAfter(k.most, int64(at+m.downtime)-k.last) <= (r.burst-1)*wholeStart
}

// add counts a start. In format 5, one under another rate begins anew.
func (m *rateModel) add(r rate, key string, at op.LogMillis, deal op.DeliveryID) {
	changed, now := r != m.rate, int64(at+m.downtime)
	m.rate = r
	if r.Starts == 0 {
		m.keys = nil
		return
	}
	if m.keys == nil || changed && deal == 0 {
		m.keys = map[string]keyStarts{}
	}
	for name, k := range m.keys { // order-free: each on its own
		if changed {
			k.times = nil
		}
		k.least = min(k.least, r.burst*wholeStart)
		if changed && k.deal == 0 || r.usedAfter(k.least, now-k.last) <= bucketRounding {
			k.least = 0
		}
		m.keys[name] = k
	}
	k := m.keys[key]
	m.keys[key] = keyStarts{
		times: append(slices.Clip(k.times), now), // a clone has the same array
		last:  now, deal: deal,
		least: max(r.usedAfter(k.least, now-k.last), 0) + wholeStart,
		most:  max(r.usedAfter(k.most, now-k.last), 0) + wholeStart,
	}
}

// refund takes back a start of a key's last batch, and reports whether the
// delivery is such a one.
func (m *rateModel) refund(key string, id op.DeliveryID) bool {
	k := m.keys[key]
	if k.deal == 0 || id < k.deal {
		return false
	}
	k.times = k.times[:max(len(k.times)-1, 0)]
	k.least, k.most = max(k.least-wholeStart, 0), max(k.most-wholeStart, 0)
	m.keys[key] = k
	return true
}

func (m *rateModel) clone() rateModel {
	c := rateModel{m.rate, map[string]keyStarts{}, m.downtime}
	for key, k := range m.keys { // order-free: a copy
		c.keys[key] = k
	}
	return c
}
