package sim

import "github.com/mortarmq/mortarmq/node/op"

// This file has the rules of jobModel that only a log of format 4 has.

// inFourth reports whether the log has format 4.
func (m *jobModel) inFourth() bool { return m.group.topic.Version < op.VersionFifth }

// endRun follows the failure of a job with later ones of its key in flight. In
// a log of format 4 these return to the queue. Later logs keep their leases.
func (m *jobModel) endRun(i int, now op.LogMillis) {
	m.spareBehind(i)
	for k := i + 1; k < len(m.jobs) && m.key(i) != ""; k++ {
		if behind := &m.jobs[k]; behind.state == jobInFlight && m.key(k) == m.key(i) {
			m.w.Coverage.Reach("sim.key_run_ended")
			if m.inFourth() {
				behind.state, behind.until = jobWaiting, now
			}
		}
	}
}

// firstOfKeys returns the job that blocks each key: the key's first delivered
// job, or else its first job that was passed over.
func (m *jobModel) firstOfKeys() map[string]int {
	if !m.group.topic.On("by_key") {
		return nil
	}
	first := map[string]int{}
	for i, j := range m.jobs {
		if j.state == jobSettled || j.state == jobFresh && !j.passed || m.key(i) == "" {
			continue
		}
		if k, ok := first[m.key(i)]; !ok || m.jobs[k].state == jobFresh && j.state != jobFresh {
			first[m.key(i)] = i
		}
	}
	return first
}

// blockedInFourth reports for each job whether it counts as blocked.
func (m *jobModel) blockedInFourth() func(i int) bool {
	first := m.firstOfKeys()
	return func(i int) bool {
		k, taken := first[m.message(i).key]
		return taken && k != i && (m.jobs[i].passed || m.jobs[i].state == jobWaiting)
	}
}

// readyInFourth is ready for a log of format 4.
func (m *jobModel) readyInFourth(now, downtime op.LogMillis) op.Sequence {
	first, blocked, takesNew := m.firstOfKeys(), int64(0), m.takesNew()
	seen := map[string]bool{} // keys of unsettled jobs so far
	for i, j := range m.jobs {
		if j.state == jobSettled {
			continue
		}
		key := m.key(i)
		k, taken := first[key]
		free := key == "" || taken && k == i || !taken && !seen[key]

		// The group looks ahead past only a limited number of jobs that wait
		// for their keys.
		reached := j.state != jobFresh || j.passed || blocked+m.passed(i) < m.group.setting(op.SettingMaxBlocked)
		if j.state <= jobWaiting && j.state != jobInFlight && free && reached && (takesNew || j.state != jobFresh) && m.isDue(i, now, downtime) {
			return op.Sequence(i + 1)
		}
		if j.state == jobFresh && key != "" {
			blocked++
		}
		seen[key] = true
	}
	return 0
}

// passed returns how many jobs after the given one were passed over because
// their keys were busy.
func (m *jobModel) passed(after int) (n int64) {
	for _, j := range m.jobs[after+1:] {
		if j.state == jobFresh && j.passed {
			n++
		}
	}
	return n
}
