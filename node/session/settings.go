package session

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// groupSettings are the settings in force for a group, as far as sessions need
// them (broker.md, "Settings of topics and groups").
type groupSettings struct {
	asOf         uint64 // env.sets + 1 when they were read
	lease        leaseMillis
	maxUnsettled uint32
	attempts     uint16
}

// leaseMillis is the length of a lease. 0 stands for Config.DeliveryLease.
type leaseMillis uint32

func (e *env) leaseLength(l leaseMillis) clock.Duration {
	if l == 0 {
		return e.cfg.DeliveryLease
	}
	return clock.Duration(l) * clock.Millisecond
}

// DefaultLease returns the lease of groups for which none is set.
func (s *Sessions) DefaultLease() clock.Duration { return s.cfg.DeliveryLease }

// settings returns the group's settings. They are read again when they are
// needed after a Set, so a Set visits none of a topic's groups.
func (g *group) settings() *groupSettings {
	if g.cached.asOf <= g.env.sets {
		g.readSettings()
	}
	return &g.cached
}

func (g *group) readSettings() {
	v := g.env.view
	g.cached = groupSettings{
		asOf:         g.env.sets + 1,
		lease:        leaseMillis(v.GroupSetting(g.id, op.SettingLease, 0)),
		maxUnsettled: uint32(g.setting(op.SettingMaxUnsettled)),
		attempts:     uint16(v.GroupSetting(g.id, op.SettingAttempts, uint64(v.Settings().DeliveryMaxAttempts))),
	}
}

// setting returns the group's own value of s, or else its topic's, or else the
// broker's from Config.Defaults.
func (g *group) setting(s op.Setting) uint64 {
	return g.env.view.GroupSetting(g.id, s, g.env.cfg.Defaults.Value(s))
}

// topicSetting returns a topic's own value of s, or else the broker's from
// Config.Defaults.
func (e *env) topicSetting(id op.TopicID, s op.Setting) uint64 {
	return e.view.TopicOverrides(id).Get(s, e.cfg.Defaults.Value(s))
}

// onSet is called when the settings of a group may have changed, or those of a
// topic if group is 0. PULLs may have waited for a higher max_unsettled.
func (gs *groups) onSet(topic op.TopicID, group op.GroupID) {
	gs.sets++
	if group == 0 {
		gs.topics.wake(topic, 0, partitionEvent{settings: true})
	} else if g := gs.find(group); g != nil {
		g.wakePulls()
	}
}

func (g *group) wakePulls() {
	for _, m := range g.members {
		m.wakePull()
	}
}

// toldSettings is what a member was told in SUB's OK. It is zero if the member
// did not ask.
type toldSettings struct {
	leaseMillis uint32
	attempts    uint16
}

// toTell returns the current settings in the form that members are told.
func (g *group) toTell() toldSettings {
	s := g.settings()
	return toldSettings{millis(g.env.leaseLength(s.lease)), s.attempts}
}

// nextLease returns the lease of the member's next delivery. A member that did
// not ask for settings times its renewals by the broker's default lease. So it
// never gets a shorter one.
func (m *member) nextLease() leaseMillis {
	e, lease := m.group.env, m.group.settings().lease
	if m.told == (toldSettings{}) && e.leaseLength(lease) < e.cfg.DeliveryLease {
		return 0
	}
	return lease
}

// tellSettings adds to a MSG the settings that have changed since SUB's OK.
func (m *member) tellSettings(msg *wire.Msg) {
	if m.told == (toldSettings{}) {
		return
	}
	now := m.group.toTell()
	if now.leaseMillis != m.told.leaseMillis {
		msg.Flags |= wire.FlagMsgLease
		msg.LeaseMillis = now.leaseMillis
	}
	if now.attempts != m.told.attempts {
		msg.Flags |= wire.FlagMsgAttempts
		msg.MaxAttempts = now.attempts
	}
}
