package machine

import "github.com/mortarmq/mortarmq/node/op"

// policy is the settings in force for a shared group that decide which job
// starts next. A limit of 0 is no limit.
type policy struct {
	ranking
	// keyed says that the dispatcher must know the key of each job.
	keyed        bool
	paused       bool
	maxRunning   int
	rate         rate
	maxUnsettled int
	maxBlocked   int

	runFailsTogether bool
}

// ranking is the part of a policy that the ranks of subqueues depend on.
type ranking struct {
	fair             bool
	delayHoldsKey    bool
	maxRunningPerKey int
	ratePerKey       rate
}

// policyOf returns the policy of a shared group. It is read again after each
// change of the metadata, so a Set visits none of a topic's groups.
func (m *Machine) policyOf(g *group) *policy {
	s := g.shared
	if s.policyAsOf != m.mutation+1 {
		s.policy = m.readPolicy(g)
		s.policyAsOf = m.mutation + 1
	}
	return &s.policy
}

func (m *Machine) readPolicy(g *group) (p policy) {
	value := func(s op.Setting) uint64 { return m.setting(g, s, s.Info().Default) }
	p.fair = value(op.SettingFair) != 0
	p.delayHoldsKey = value(op.SettingDelayHoldsKey) != 0
	p.maxRunningPerKey = int(value(op.SettingMaxRunningPerKey))
	p.ratePerKey = newRate(value(op.SettingMaxRatePerKey), value(op.SettingMaxBurst))
	p.keyed = g.shared.byKey || p.fair || p.maxRunningPerKey > 0 || p.ratePerKey.limits()

	// A group cannot undo the pause of its topic.
	p.paused = g.overrides.Value(op.SettingPaused)+m.topics.overrides(g.topic).Value(op.SettingPaused) != 0
	p.maxRunning = int(value(op.SettingMaxRunning))
	p.rate = newRate(value(op.SettingMaxRate), value(op.SettingMaxBurst))
	p.maxUnsettled = int(m.ownSetting(g, op.SettingMaxUnsettled))
	p.maxBlocked = int(value(op.SettingMaxBlocked))
	p.runFailsTogether = value(op.SettingKeyRunFailsTogether) != 0
	return p
}

// unlimited is the room that no limit leaves.
const unlimited = 1 << 30

// roomUnder returns how many more fit under a limit, which is none if it is 0.
func roomUnder(limit, used int) int {
	if limit == 0 {
		return unlimited
	}
	return max(0, limit-used)
}
