package node

import "github.com/mortarmq/mortarmq/clock"

// waits decide when the node logs that it waits, or refuses, for a shortage.
type waits struct {
	journal, files, space waitLog
	producers, share      waitLog
	// What the log said last, so that it also says when it ends.
	stalled, low bool
}

// waitLog decides when a wait is logged that comes up again and again, such as
// one for disk space: at once, and then after pauses of 1, 2, 4 and so on
// minutes, at most an hour. A wait that did not come up for so long as the last
// pause is a new one.
type waitLog struct {
	pause clock.Duration
	next  clock.Instant
}

const (
	waitLogFirst = clock.Minute
	waitLogMax   = clock.Hour
)

// due reports whether the wait is logged now.
func (l *waitLog) due(now clock.Instant) bool {
	switch {
	case l.pause == 0 || now >= l.next.Add(l.pause):
		l.pause = waitLogFirst
	case now < l.next:
		return false
	default:
		l.pause = min(2*l.pause, waitLogMax)
	}
	l.next = now.Add(l.pause)
	return true
}

// ended is called when the log has said that the wait is over. The next one is
// logged after at most waitLogFirst.
func (l *waitLog) ended(now clock.Instant) {
	l.pause, l.next = waitLogFirst, now.Add(waitLogFirst)
}
