package shared

import "github.com/mortarmq/mortarmq/node/op"

// heldBy returns the text for the end of a receive that has got nothing and may
// not wait. It is empty unless the group is paused, or its ready jobs wait for
// a limit: then the client must not take the queue for empty.
func (d *dispatch) heldBy() string {
	view, id := d.gs.view, d.group.id
	limits := view.Limits(id, d.now)
	if limits.Paused {
		return "paused"
	}
	limited := limits.LimitedKeys > 0 || d.gs.host.LacksStorage(d.state.Topic)
	for _, s := range [...]op.Setting{op.SettingMaxRunning, op.SettingMaxStarted, op.SettingMaxRunningPerKey, op.SettingMaxRate, op.SettingMaxRatePerKey} {
		limited = limited || view.GroupSetting(id, s, s.Info().Default) != 0
	}
	for p := op.PartitionID(0); limited && uint16(p) < d.state.Partitions; p++ {
		if view.Counts(id, p, d.now).Ready > 0 {
			return "limited"
		}
	}
	return ""
}
