package machine

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/op"
)

const nanosPerMilli = 1_000_000

// burstNanosMax, 146 years, keeps a TAT from overflowing. No rate of format 5
// reaches it.
const burstNanosMax = 1 << 62

// rate limits how often jobs start. The zero value is no limit.
type rate struct {
	interval uint64 // between two starts, in ns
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

// limiter holds keys to a rate, by the generic cell rate algorithm. Each start
// moves the key's theoretical arrival time (TAT) on by one interval, and that
// may be ahead of retry time by burst intervals at most. So any window has at
// most rate x window + burst starts.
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
	started  uint64 // when its last job did, in ns of retry time
	interval uint64 // of the rate that tat was computed with
	deal     uint64 // the first delivery id of the Deal with that job
}

func (x *meter) details() [3]*uint64 { return [...]*uint64{&x.started, &x.interval, &x.deal} }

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
// In format 5 it does grant one.
func (l *limiter) tat(r rate, x meter) uint64 {
	if x.interval == 0 {
		if l == nil || l.rate != r {
			return 0
		}
		return x.tat
	}
	ahead := x.tat - x.started
	if ahead/x.interval >= r.burst {
		return x.started + r.burst*r.interval
	}
	hi, lo := bits.Mul64(ahead, r.interval)
	ahead, _ = bits.Div64(hi, lo, x.interval)
	return x.started + ahead
}

// room returns how many jobs of a key may start now. If none may, next is when
// one does.
func (l *limiter) room(r rate, key keyID, now retryTime) (n int, next retryTime) {
	if !r.limits() {
		return unlimited, 0
	}
	nanos := uint64(now) * nanosPerMilli
	ahead, allowed := max(l.tat(r, l.find(key)), nanos)-nanos, r.burst*r.interval
	if ahead+r.interval <= allowed {
		return int((allowed - ahead) / r.interval), 0
	}
	return 0, now + retryTime((ahead+r.interval-allowed+nanosPerMilli-1)/nanosPerMilli)
}

// charge counts a start. deal is 0 in format 5.
func (l *limiter) charge(r rate, key keyID, now retryTime, deal op.DeliveryID) {
	nanos, before := uint64(now)*nanosPerMilli, l.find(key)
	after := meter{tat: max(l.tat(r, before), nanos) + r.interval}
	if deal != 0 {
		after = meter{after.tat, nanos, r.interval, uint64(deal)}
	}
	l.replace(key, before, after)

	// Two go for each that comes, so the limiter shrinks with its use.
	for range 2 {
		if oldest := l.byTAT.First(); oldest.Key <= nanos {
			l.retire(r, keyID(oldest.Value), nanos)
		}
	}
}

// retire removes a key whose TAT has passed, unless the rate was lowered since,
// and still holds it back.
func (l *limiter) retire(r rate, key keyID, nanos uint64) {
	before, after := l.find(key), meter{}
	if tat := l.tat(r, before); tat > nanos {
		after = meter{tat, before.started, r.interval, before.deal}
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

// rateRoom is limiter.room for one of a group's limiters, in log time.
func (m *Machine) rateRoom(g *group, which int, r rate, key keyID, now op.LogMillis) (n int, next op.LogMillis) {
	n, at := g.shared.limiters[which].room(r, key, m.retryTimeAt(now))
	return n, m.logTimeOfRetry(at)
}

// countStart counts a start in one of a group's limiters.
func (m *Machine) countStart(g *group, which int, r rate, key keyID) {
	l := g.shared.limiters[which]
	if l == nil && !r.limits() {
		return
	}
	m.changeCursor(g, 0) // a checkpoint has the limiters with this cursor
	before := l.len()
	keepsStarts := m.settings.Version >= feature.RateChanges
	if l == nil || l.rate != r && !keepsStarts {
		l = &limiter{rate: r}
	}
	switch {
	case !r.limits():
		l = nil
	case keepsStarts:
		l.charge(r, key, m.retryTime(), m.shared.dealFirst)
	default:
		l.charge(r, key, m.retryTime(), 0)
	}
	g.shared.limiters[which] = l
	m.shared.count(g, tally{tats: l.len() - before}, 1)
}

// refundStart takes a start out of one of a group's limiters, and reports
// whether it could. It cannot once a later Deal has charged the key: time
// may have repaid a part of this start by then, which would count twice.
func (m *Machine) refundStart(g *group, which int, key keyID, id op.DeliveryID) bool {
	l := g.shared.limiters[which]
	before := l.find(key)
	if before.deal == 0 || uint64(id) < before.deal {
		return false
	}
	m.changeCursor(g, 0)
	size, after := l.len(), meter{}
	if before.tat-before.started > before.interval {
		after = before
		after.tat -= before.interval
	}
	l.replace(key, before, after)
	m.shared.count(g, tally{tats: l.len() - size}, 1)
	return true
}
