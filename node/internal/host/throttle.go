package host

import "github.com/mortarmq/mortarmq/clock"

// Throttle decides when a wait is logged that comes up again and again, such as
// one for disk space: at once, and then after pauses of 1, 2, 4 and so on
// minutes, at most an hour. A wait that did not come up for so long as the last
// pause is a new one.
type Throttle struct {
	pause clock.Duration
	next  clock.Instant
}

const (
	// FirstPause is the pause after the first line.
	FirstPause = clock.Minute
	pauseMax   = clock.Hour
)

// Due reports whether the wait is logged now.
func (l *Throttle) Due(now clock.Instant) bool {
	switch {
	case l.pause == 0 || now >= l.next.Add(l.pause):
		l.pause = FirstPause
	case now < l.next:
		return false
	default:
		l.pause = min(2*l.pause, pauseMax)
	}
	l.next = now.Add(l.pause)
	return true
}

// Ended is called when the log has said that the wait is over. The next one is
// logged after at most FirstPause.
func (l *Throttle) Ended(now clock.Instant) {
	l.pause = FirstPause
	l.next = now.Add(FirstPause)
}
