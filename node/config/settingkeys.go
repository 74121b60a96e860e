package config

import (
	"strconv"

	"github.com/mortarmq/mortarmq/node/op"
)

// settingKey returns the key that has the default of a setting of topics.
func settingKey(s op.Setting) key {
	info := s.Info()
	k := key{name: info.Name, fallback: strconv.FormatUint(info.Default, 10), max: int64(info.Max), canBeOff: info.Default == 0, usage: info.Usage}
	switch info.Unit {
	case op.UnitBool:
		return key{name: k.name, kind: kindBool, fallback: "false", max: 1, choices: []string{"true", "false"}, usage: k.usage}
	case op.UnitBytes:
		k.kind = kindBytes
	default:
	}
	return k
}

// Retention returns the keys of retention that do not have their defaults.
func (c *Config) Retention() (o op.Overrides) {
	for s := op.SettingRetentionSettled; s <= op.SettingGroupIdle; s++ {
		v := c.values[s.String()]
		if v.text == "true" {
			v.number = 1
		}
		if uint64(v.number) != s.Info().Default {
			o = o.With(s, uint64(v.number))
		}
	}
	return o
}
