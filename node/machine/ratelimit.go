package machine

import "github.com/mortarmq/mortarmq/node/op"

const (
	nanosPerMilli = 1_000_000
	nanosPerHour  = 3_600_000 * nanosPerMilli
)

// rate limits how often jobs start. The zero value is no limit.
type rate struct {
	interval uint64 // between two starts, in ns
	burst    uint64
}

func newRate(perHour, burst uint64) rate {
	if perHour == 0 {
		return rate{}
	}
	return rate{(nanosPerHour + perHour - 1) / perHour, max(burst, 1)}
}

func (r rate) limits() bool { return r.interval != 0 }

// limiter holds keys to a rate, by the generic cell rate algorithm. Each start
// moves the key's theoretical arrival time (TAT) on by one interval, and that
// may be ahead of retry time by burst intervals at most. So any window has at
// most rate x window + burst starts.
//
// A TAT that has passed says nothing, and later starts remove it. The TATs of
// another rate say nothing either: a new setting begins with a whole burst.
type limiter struct {
	rate  rate
	byKey pairSet // key, TAT in ns of retry time
	byTAT pairSet // TAT, key
}

// The limiters of a group. Their numbers are in checkpoints.
const (
	limiterOfGroup = iota // it has only the key 0
	limiterOfKeys
	limiterCount
)

// tat returns the TAT of a key under a rate, or 0. l may be nil.
func (l *limiter) tat(r rate, key keyID) uint64 {
	if l == nil || l.rate != r {
		return 0
	}
	if p, ok := l.byKey.ceiling(keyValue{key: uint64(key)}); ok && p.key == uint64(key) {
		return p.value
	}
	return 0
}

// room returns how many jobs of a key may start now. If none may, next is when
// one does.
func (l *limiter) room(r rate, key keyID, now op.LogMillis) (n int, next op.LogMillis) {
	if !r.limits() {
		return unlimited, 0
	}
	nanos := uint64(now) * nanosPerMilli
	ahead, allowed := max(l.tat(r, key), nanos)-nanos, r.burst*r.interval
	if ahead+r.interval <= allowed {
		return int((allowed - ahead) / r.interval), 0
	}
	return 0, now + op.LogMillis((ahead+r.interval-allowed+nanosPerMilli-1)/nanosPerMilli)
}

// charge counts a start.
func (l *limiter) charge(key keyID, now op.LogMillis) {
	nanos, before := uint64(now)*nanosPerMilli, l.tat(l.rate, key)
	l.remove(key, before)
	l.add(key, max(before, nanos)+l.rate.interval)

	// Two go for each that comes, so the limiter shrinks with its use.
	for range 2 {
		if oldest := l.byTAT.first(); oldest.key <= nanos {
			l.remove(keyID(oldest.value), oldest.key)
		}
	}
}

func (l *limiter) add(key keyID, tat uint64) {
	l.byKey.add(keyValue{uint64(key), tat})
	l.byTAT.add(keyValue{tat, uint64(key)})
}

func (l *limiter) remove(key keyID, tat uint64) {
	l.byKey.remove(keyValue{uint64(key), tat})
	l.byTAT.remove(keyValue{tat, uint64(key)})
}

// len returns the number of TATs. l may be nil.
func (l *limiter) len() int {
	if l == nil {
		return 0
	}
	return l.byKey.count
}

// rateRoom is limiter.room for one of a group's limiters, in log time.
func (m *Machine) rateRoom(g *group, which int, r rate, key keyID, now op.LogMillis) (n int, next op.LogMillis) {
	n, next = g.shared.limiters[which].room(r, key, m.retryTimeAt(now))
	return n, m.logTimeOfRetry(next)
}

// countStart counts a start in one of a group's limiters.
func (m *Machine) countStart(g *group, which int, r rate, key keyID) {
	l := g.shared.limiters[which]
	if l == nil && !r.limits() {
		return
	}
	m.changeCursor(g, 0) // a checkpoint has the limiters with this cursor
	before := l.len()
	if !r.limits() {
		l = nil
	} else {
		if l == nil || l.rate != r {
			l = &limiter{rate: r}
		}
		l.charge(key, m.retryTime())
	}
	g.shared.limiters[which] = l
	m.shared.count(g, tally{tats: l.len() - before}, 1)
}
