package machine

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
)

const nanosPerMilli = 1_000_000

// burstNanosMax, 146 years, keeps a TAT from overflowing. No rate of format 5
// reaches it.
const burstNanosMax = 1 << 62

// rate limits how often jobs start. The zero value is no limit.
type rate struct {
	interval uint64 // in which a cost of 1 is regained, in ns
	burst    uint64
}

func newRate(value, burst uint64) rate {
	r := op.RateOf(value)
	if r.Starts == 0 {
		return rate{}
	}
	interval := (r.PeriodMillis*nanosPerMilli + r.Starts - 1) / r.Starts
	return rate{interval, min(max(burst, 1), burstNanosMax/interval)}
}

func (r rate) limits() bool { return r.interval != 0 }

// capacity returns the time in which the whole burst is regained, in ns.
func (r rate) capacity() uint64 { return r.burst * r.interval }

// limiter holds keys to a rate, by the generic cell rate algorithm. A start
// moves the key's theoretical arrival time (TAT) on by one interval for each
// unit of its cost. How far that is ahead of retry time is the used part of the
// key's bucket.
//
// A TAT that has passed says nothing, and later starts remove it.
type limiter struct {
	rate    rate    // under which the TATs of format 5 are valid
	byKey   pairSet // key, TAT in ns of retry time
	byTAT   pairSet // TAT, key
	details pairSet // key x 4 + i, meter.details()[i]
}

// meter is what a limiter knows of one key. Format 5 has only the TAT.
type meter struct {
	tat      uint64
	started  uint64 // when it was last charged, in ns of retry time
	interval uint64 // of the rate that tat was computed with
	deal     uint64 // the first delivery id of the Deal that charged it last, or 0
	debt     uint64 // by how much tat was beyond the burst at that time, in ns
}

func (x *meter) details() [4]*uint64 { return [...]*uint64{&x.started, &x.interval, &x.deal, &x.debt} }

// meterOf returns the meter of a bucket, as of a time in ns.
func meterOf(b bucket, nanos, deal uint64) meter {
	if b.used == 0 {
		return meter{}
	}
	return meter{nanos + b.used, nanos, b.interval, deal, b.debt()}
}

func detailKey(key keyID, i int) uint64 { return uint64(key)*4 + uint64(i) }

// The limiters of a group. Their numbers are in checkpoints.
const (
	limiterOfGroup = iota // it has only the key 0
	limiterOfKeys
	limiterCount
)

// find returns the meter of a key, or the zero value. l may be nil.
func (l *limiter) find(key keyID) (x meter) {
	if l == nil {
		return x
	}
	get := func(s *pairSet, key uint64) uint64 {
		if p, ok := s.Ceiling(keyValue{Key: key}); ok && p.Key == key {
			return p.Value
		}
		return 0
	}
	x.tat = get(&l.byKey, uint64(key))
	for i, field := range x.details() {
		*field = get(&l.details, detailKey(key, i))
	}
	return x
}

// tat returns the TAT of a meter under a rate. A key keeps the part of the
// burst that it had used at its last start, and regains that at the rate now in
// force. So a change of settings grants no burst, and need not visit any key.
// In format 5 it does grant one. A debt stays, whatever the burst becomes.
func (l *limiter) tat(r rate, x meter) uint64 {
	if x.interval == 0 {
		if l == nil || l.rate != r {
			return 0
		}
		return x.tat
	}
	used := min(scale(x.tat-x.started-x.debt, r.interval, x.interval), r.capacity())
	return x.started + min(used+scale(x.debt, r.interval, x.interval), usedNanosMax)
}

// bucket returns the bucket of a meter under a rate.
func (l *limiter) bucket(r rate, x meter, now retryTime) bucket {
	nanos := uint64(now) * nanosPerMilli
	return bucket{r, max(l.tat(r, x), nanos) - nanos}
}

// charge counts a start. deal is 0 in format 5.
func (l *limiter) charge(r rate, key keyID, cost uint32, now retryTime, deal op.DeliveryID) {
	before := l.find(key)
	b := l.bucket(r, before, now)
	b.take(cost)
	after := meterOf(b, uint64(now)*nanosPerMilli, uint64(deal))
	if deal == 0 {
		after = meter{tat: after.tat}
	}
	l.replace(key, before, after)
}

// retire removes a key whose TAT has passed, unless the rate was lowered since,
// and still holds it back.
func (l *limiter) retire(r rate, key keyID, nanos uint64) {
	before, after := l.find(key), meter{}
	if tat := l.tat(r, before); tat > nanos {
		after = meterOf(bucket{r, tat - before.started}, before.started, before.deal)
	}
	l.replace(key, before, after)
}

// replace changes the meter of a key. Fields that are 0 take no memory.
func (l *limiter) replace(key keyID, before, after meter) {
	set := func(s *pairSet, key, from, to uint64) {
		switch {
		case from == to:
		case from == 0:
			s.Add(keyValue{key, to})
		case to == 0:
			s.Remove(keyValue{key, from})
		default:
			s.Replace(keyValue{key, from}, keyValue{key, to})
		}
	}
	set(&l.byKey, uint64(key), before.tat, after.tat)
	refile(&l.byTAT, key, before.tat, after.tat)
	for i, field := range after.details() {
		set(&l.details, detailKey(key, i), *before.details()[i], *field)
	}
}

// len returns the limiter's memory, in units of pairsSize. l may be nil.
func (l *limiter) len() int {
	if l == nil {
		return 0
	}
	return l.byKey.Len() + (l.details.Len()+1)/2
}

// bucketOf returns the bucket of a key in one of a group's limiters.
func (m *Machine) bucketOf(g *group, which int, key keyID, now op.LogMillis) bucket {
	r, l := m.rateOf(g, which, key), g.shared.limiters[which]
	if !r.limits() {
		return bucket{}
	}
	return l.bucket(r, l.find(key), m.retryTimeAt(now))
}

// countStart counts a start in one of a group's limiters, and reports whether
// its key has a rate there.
func (m *Machine) countStart(g *group, which int, key keyID, cost uint32) bool {
	r, l := m.rateOf(g, which, key), g.shared.limiters[which]
	if l == nil && !r.limits() {
		return false
	}
	m.changeCursor(g, 0) // a checkpoint has the limiters with this cursor
	before := l.len()
	keepsStarts := m.settings.Version >= feature.RateChanges
	if l == nil || l.rate != r && !keepsStarts {
		l = &limiter{rate: r}
	}
	othersMayHaveRates := which == limiterOfKeys && g.shared.keyLimits.keys > 0
	switch {
	case !r.limits() && !othersMayHaveRates:
		l = nil
	case keepsStarts:
		l.charge(r, key, cost, m.retryTime(), m.shared.dealFirst)
	default:
		l.charge(r, key, cost, m.retryTime(), 0)
	}
	g.shared.limiters[which] = l
	m.retireMeters(g, which)
	m.shared.count(g, tally{tats: l.len() - before}, 1)
	return r.limits()
}

// retireMeters follows a start. Two keys go for each that comes, so a limiter
// shrinks with its use.
func (m *Machine) retireMeters(g *group, which int) {
	l, nanos := g.shared.limiters[which], uint64(m.retryTime())*nanosPerMilli
	for range 2 {
		if l.len() > 0 && l.byTAT.First().Key <= nanos {
			key := keyID(l.byTAT.First().Value)
			l.retire(m.rateOf(g, which, key), key, nanos)
		}
	}
}

// correctBucket stores a bucket that has changed without a start.
func (m *Machine) correctBucket(g *group, which int, key keyID, b bucket) {
	if !b.limits() {
		return
	}
	m.changeCursor(g, 0)
	if g.shared.limiters[which] == nil {
		g.shared.limiters[which] = &limiter{rate: b.rate}
	}
	l := g.shared.limiters[which]
	size, before := l.len(), l.find(key)
	l.replace(key, before, meterOf(b, uint64(m.retryTime())*nanosPerMilli, 0))
	m.shared.count(g, tally{tats: l.len() - size}, 1)
}

// refundStart takes a start out of one of a group's limiters, and reports
// whether it could. It cannot once a later Deal has charged the key, or its
// bucket was corrected: time may have repaid a part of this start by then,
// which would count twice.
func (m *Machine) refundStart(g *group, which int, key keyID, id op.DeliveryID, cost uint32) bool {
	l := g.shared.limiters[which]
	before := l.find(key)
	if before.deal == 0 || uint64(id) < before.deal {
		return false
	}
	m.changeCursor(g, 0)
	size, after := l.len(), meter{}
	if refund := scale(uint64(cost), before.interval, 1); before.tat-before.started > refund {
		after = before
		after.tat -= refund
		after.debt -= min(after.debt, refund)
	}
	l.replace(key, before, after)
	m.shared.count(g, tally{tats: l.len() - size}, 1)
	return true
}
