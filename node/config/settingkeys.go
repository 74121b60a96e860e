package config

import (
	"strconv"

	"github.com/mortarmq/mortarmq/node/op"
)

// settingKey returns the key that has the broker's value of a setting.
func settingKey(s op.Setting) key {
	info := s.Info()
	k := key{name: info.Name, min: int64(info.Min), max: int64(info.Max), usage: info.Usage}
	if info.Unit == op.UnitBool {
		k.kind = kindBool
		k.fallback = strconv.FormatBool(info.Default != 0)
		k.choices = []string{"true", "false"}
		return k
	}

	if info.Unit == op.UnitBytes {
		k.kind = kindBytes
	}
	k.fallback = strconv.FormatUint(info.Default, 10)
	k.canBeOff = info.Default == 0
	return k
}

// fieldless returns the settings that have a key but no field in Config. Their
// values reach the node through Retention. The first four settings have fields.
func fieldless() (list []op.Setting) {
	for s := op.SettingBackoffMax + 1; s < op.SettingEnd; s++ {
		if s.Info().HasKey {
			list = append(list, s)
		}
	}
	return list
}

func fieldlessKeys() (list []key) {
	for _, s := range fieldless() {
		list = append(list, settingKey(s))
	}
	return list
}

// Retention returns the broker's values of the settings that have no field in
// Config, such as those of retention, unless they have their defaults.
func (c *Config) Retention() (o op.Overrides) {
	for _, s := range fieldless() {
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
