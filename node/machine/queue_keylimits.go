package machine

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// keyLimits has the keys of a shared group that have limits of their own, or
// are paused. Each has a few slots, which are pairs: its id and a slot's
// number, and a value.
type keyLimits struct {
	slots pairSet
	keys  int
}

// The slots of a key. Between these two, a slot's number is that of a setting.
const (
	slotLength = 0   // of the key, in bytes
	slotText   = 256 // and those above: the key, in words
	slotBits   = 16
)

func slotOfKey(key keyID, slot int) uint64 { return uint64(key)<<slotBits + uint64(slot) }

// idOfKey returns the id of a key. An empty one has that of the jobs without.
func idOfKey(key string) keyID { return keyIDOf(cmp.Or(op.HashKey([]byte(key)), op.NoKey)) }

// get returns the value of a slot, or else otherwise.
func (t *keyLimits) get(key keyID, slot int, otherwise uint64) uint64 {
	if p, ok := t.slots.Ceiling(keyValue{Key: slotOfKey(key, slot)}); ok && p.Key == slotOfKey(key, slot) {
		return p.Value
	}
	return otherwise
}

func (t *keyLimits) has(key keyID) bool { return t.keys > 0 && t.get(key, slotLength, 0) != 0 }

func (t *keyLimits) isPaused(key keyID) bool {
	return t.keys > 0 && t.get(key, int(op.SettingPaused), 0) != 0
}

// own returns the limits that a key has of its own, without its pause.
func (t *keyLimits) own(key keyID) (limits op.Overrides) {
	for _, s := range [...]op.Setting{op.SettingMaxRunningPerKey, op.SettingMaxRatePerKey, op.SettingMaxBurst} {
		if value := t.get(key, int(s), op.Unset); value != op.Unset {
			limits = limits.With(s, value)
		}
	}
	return limits
}

// after returns the settings that a key has after a change.
func (t *keyLimits) after(key keyID, c op.LimitChange) op.Overrides {
	limits, paused := c.Limits, t.get(key, int(op.SettingPaused), 0)
	switch {
	case c.Pause:
		limits, paused = t.own(key), 1
	case c.Resume:
		limits, paused = t.own(key), 0
	}
	if paused == 0 {
		return limits
	}
	return limits.With(op.SettingPaused, paused)
}

// text returns the key that has an id.
func (t *keyLimits) text(key keyID) string {
	var b []byte
	length := int(t.get(key, slotLength, 0))
	for slot := slotText; len(b) < length; slot++ {
		b = putU64(b, t.get(key, slot, 0))
	}
	return string(b[:length])
}

func (t *keyLimits) add(text string, own op.Overrides) {
	key := idOfKey(text)
	t.keys++
	t.slots.Add(keyValue{slotOfKey(key, slotLength), uint64(len(text))})
	for i := range own.Len() {
		s, value := own.At(i)
		t.slots.Add(keyValue{slotOfKey(key, int(s)), value})
	}
	for slot := slotText; text != ""; slot++ {
		var word [wordSize]byte
		text = text[copy(word[:], text):]
		t.slots.Add(keyValue{slotOfKey(key, slot), binary.BigEndian.Uint64(word[:])})
	}
}

func (t *keyLimits) remove(key keyID) {
	t.keys--
	for {
		p, ok := t.slots.Ceiling(keyValue{Key: slotOfKey(key, 0)})
		if !ok || keyID(p.Key>>slotBits) != key {
			return
		}
		t.slots.Remove(p)
	}
}

// keySetting returns a key's own value of a setting, or else its group's.
func (m *Machine) keySetting(g *group, key keyID, s op.Setting) uint64 {
	return g.shared.keyLimits.get(key, int(s), m.setting(g, s, s.Info().Default))
}

// burstOf returns the size of a key's bucket.
func (m *Machine) burstOf(g *group, key keyID) uint64 {
	return g.shared.keyLimits.get(key, int(op.SettingMaxBurst), m.policyOf(g).burstPerKey)
}

// rateOf returns the rate in force for a key of one of a group's limiters.
func (m *Machine) rateOf(g *group, which int, key keyID) rate {
	switch {
	case which == limiterOfGroup:
		return m.policyOf(g).rate
	case g.shared.keyLimits.has(key):
		return newRate(m.keySetting(g, key, op.SettingMaxRatePerKey), m.burstOf(g, key))
	}
	return m.policyOf(g).ratePerKey
}

// maxRunningOf returns how many jobs of a key may be in flight, or 0 for any
// number.
func (m *Machine) maxRunningOf(g *group, key keyID) int {
	if g.shared.keyLimits.has(key) {
		return int(m.keySetting(g, key, op.SettingMaxRunningPerKey))
	}
	return m.policyOf(g).maxRunningPerKey
}

// roomOfKey returns how many jobs a key's pause and concurrency let start while
// so many of its jobs run.
func (m *Machine) roomOfKey(g *group, key keyID, running int) int {
	if g.shared.keyLimits.isPaused(key) {
		return 0
	}
	return roomUnder(m.maxRunningOf(g, key), running)
}

var textLimitedKeysMax = fmt.Sprintf(
	"at most %d keys of a queue, and %d of all queues, can have limits of their own or be paused: remove some (mortarmq limits list)",
	wire.MaxLimitedKeys, wire.MaxLimitedKeysInAll)

// changeLimit applies a Limit.
func (m *Machine) changeLimit(o *op.Op, res *Result) {
	g, c := m.groups.find(o.Group), o.LimitChange()
	if g == nil || g.shared == nil || g.topic != o.Topic {
		res.refuse(wire.CodeUnknownGroup, "the group was deleted")
		return
	}
	key := idOfKey(c.Key)
	if c.Key == "" {
		m.clearDebt(g, limiterOfGroup, 0)
	}
	if c.ClearDebt {
		m.clearDebt(g, limiterOfKeys, key)
	} else {
		m.setKeyLimits(g, c, res)
	}
	m.rerankKey(g, key)
}

func (m *Machine) setKeyLimits(g *group, c op.LimitChange, res *Result) {
	t, key := &g.shared.keyLimits, idOfKey(c.Key)
	settings := t.after(key, c)
	isFull := t.keys >= wire.MaxLimitedKeys || m.shared.tally.limitedKeys >= wire.MaxLimitedKeysInAll
	if isFull && settings != "" && !t.has(key) {
		res.refuse(wire.CodeQuotaExceeded, textLimitedKeysMax)
		return
	}
	m.changeCursor(g, 0) // a checkpoint has the table with this cursor
	before := t.keys
	if t.has(key) {
		t.remove(key)
	}
	if settings != "" {
		t.add(c.Key, settings)
	}
	m.countLimitedKeys(g, t.keys-before)
}

func (m *Machine) countLimitedKeys(g *group, more int) {
	m.shared.count(g, tally{limitedKeys: more}, 1)
	g.shared.policyAsOf = 0 // a group with such keys is keyed
}

// loadKeyLimit adds a slot from a checkpoint, and reports whether it is valid.
func (m *Machine) loadKeyLimit(g *group, p keyValue) bool {
	t := &g.shared.keyLimits
	t.slots.Add(p)
	if p.Key%(1<<slotBits) != slotLength {
		return true
	}
	t.keys++
	m.countLimitedKeys(g, 1)
	return 0 < p.Value && p.Value <= wire.MaxKeyLen
}

// LimitView is the limits in force for a key, or for a whole shared group.
type LimitView struct {
	Key string
	Own bool // the key has limits of its own
	// These are values of settings, so a rate or a concurrency of 0 is none.
	Rate, Burst, Running uint64
	// Balance is the cost that the bucket of a rate holds. It is negative for a
	// debt.
	Balance int64
	// Paused says that this key is paused, or without a key the group.
	Paused bool
}

// GroupLimit returns the limits of a shared group that exists.
func (v View) GroupLimit(id op.GroupID, now op.LogMillis) LimitView {
	value := func(s op.Setting) uint64 { return v.GroupSetting(id, s, s.Info().Default) }
	l := LimitView{Rate: value(op.SettingMaxRate), Burst: value(op.SettingMaxBurst), Running: value(op.SettingMaxRunning)}
	g := v.m.groups.find(id)
	l.Paused = v.m.policyOf(g).paused
	if b := v.m.bucketOf(g, limiterOfGroup, 0, now); b.limits() {
		l.Balance = b.balance()
	}
	return l
}

// KeyLimit returns the limits of one of its keys. An empty key stands for the
// jobs without one.
func (v View) KeyLimit(id op.GroupID, text string, now op.LogMillis) LimitView {
	g, key := v.m.groups.find(id), idOfKey(text)
	value := func(s op.Setting) uint64 { return v.m.keySetting(g, key, s) }
	l := LimitView{
		Key: text, Own: g.shared.keyLimits.own(key) != "", Paused: g.shared.keyLimits.isPaused(key),
		Rate: value(op.SettingMaxRatePerKey), Burst: v.m.burstOf(g, key), Running: value(op.SettingMaxRunningPerKey),
	}
	if b := v.m.bucketOf(g, limiterOfKeys, key, now); b.limits() {
		l.Balance = b.balance()
	}
	return l
}

// IsLimited reports whether a rate or a limit on started jobs applies to a key
// of a shared group that exists.
func (v View) IsLimited(id op.GroupID, key []byte) bool {
	g := v.m.groups.find(id)
	p := v.m.policyOf(g)
	if p.rate.limits() || p.maxRunning > 0 || p.maxStarted > 0 || p.maxUnsettled > 0 {
		return true
	}
	if !p.keyed {
		return false
	}
	k := idOfKey(string(key))
	return v.m.rateOf(g, limiterOfKeys, k).limits() || v.m.maxRunningOf(g, k) > 0
}

// NextLimitedKey returns the next key of a shared group that has limits of its
// own or is paused, or "". The order is that of their hashes, and begins after
// "".
func (v View) NextLimitedKey(id op.GroupID, after string) string {
	t := &v.m.groups.find(id).shared.keyLimits
	p, _ := t.slots.Ceiling(keyValue{Key: slotOfKey(idOfKey(after), 1<<slotBits-1)})
	return t.text(keyID(p.Key >> slotBits))
}
