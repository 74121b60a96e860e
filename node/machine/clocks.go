package machine

// This file has the machine's clocks. Each is log time plus an offset, and has
// its own type, so that the compiler refuses to mix them. op.LogMillis is a log
// time, or a span in any of them.

import (
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
)

// never is later than any due time, on each clock.
const never = 1 << 62

// delayTime is log time plus downtime. Delays and the ends of jobs use it.
type delayTime uint64

func (t delayTime) add(span op.LogMillis) delayTime { return t + delayTime(span) }

func (t delayTime) since(earlier delayTime) op.LogMillis { return op.LogMillis(t - earlier) }

// delayTime returns the time of the entry that was applied last. So do
// retryTime and leaseTime.
func (m *Machine) delayTime() delayTime { return m.delayTimeAt(m.logTime) }

func (m *Machine) delayTimeAt(now op.LogMillis) delayTime { return delayTime(now + m.delays.downtime) }

// logTimeOfDelay is the inverse of delayTimeAt. t does not lie before the log.
func (m *Machine) logTimeOfDelay(t delayTime) op.LogMillis {
	return op.LogMillis(t) - m.delays.downtime
}

// retryTime is the time of backoffs and rates. It advances with delay time, but
// lacks the downtime from before format 6: until then they used log time.
// Waits use it too, so it gains the age of a restored backup with workflows.
type retryTime uint64

// forever is the deadline of a wait that has none. Unlike never, it fits into
// the pair of a subqueue. Its value is in checkpoints.
const forever = retryTime(workflows.Forever)

func (t retryTime) add(span op.LogMillis) retryTime { return t + retryTime(span) }

func (m *Machine) retryTime() retryTime { return m.retryTimeAt(m.logTime) }

func (m *Machine) retryTimeAt(now op.LogMillis) retryTime { return retryTime(now + m.delays.credited) }

// logTimeOfRetry returns the log time at a retry time, or 0 if that lies before
// the log.
func (m *Machine) logTimeOfRetry(t retryTime) op.LogMillis {
	if t >= forever {
		return never
	}
	return max(op.LogMillis(t), m.delays.credited) - m.delays.credited
}

// delayTimeOfRetry is logTimeOfRetry for delay time.
func (m *Machine) delayTimeOfRetry(t retryTime) delayTime {
	return delayTime(max(op.LogMillis(t)+m.delays.downtime, m.delays.credited) - m.delays.credited)
}

// addDowntime applies a Downtime op.
func (m *Machine) addDowntime(span op.LogMillis) {
	m.delays.downtime += span
	if m.settings.Version >= feature.QueueDowntime {
		m.delays.credited += span
	}
}

// leaseTime is log time without the pauses. Deadlines use it, so one Pause op
// extends all leases.
type leaseTime uint64

// leaseBias keeps lease time above 0, however long the pauses were.
const leaseBias = 1 << 48

func (t leaseTime) add(span op.LogMillis) leaseTime { return t + leaseTime(span) }

func (m *Machine) leaseTime() leaseTime { return leaseTime(m.logTime + leaseBias - m.shared.paused) }

// logTimeOfDeadline returns the log time at which a lease ends, unless another
// Pause comes.
func (m *Machine) logTimeOfDeadline(t leaseTime) op.LogMillis {
	return op.LogMillis(t) + m.shared.paused - leaseBias
}
