package declaration

import (
	"strconv"

	"github.com/mortarmq/mortarmq/node/op"
)

// SettingText returns the text of a setting's value, or "" for op.Unset.
func SettingText(value uint64) string {
	if value == op.Unset {
		return ""
	}
	return strconv.FormatUint(value, 10)
}

// SettingValue is the inverse of SettingText.
func SettingValue(text string) uint64 {
	if value, err := strconv.ParseUint(text, 10, 64); err == nil {
		return value
	}
	return op.Unset
}

// SettingOf returns the setting that key names, or 0.
func SettingOf(key Key) op.Setting {
	_, kind, name := key.Split()
	for s := op.Setting(1); kind == KindSetting && s < op.SettingEnd; s++ {
		if s.String() == name {
			return s
		}
	}
	return 0
}

// A broker's configuration may remove settled events, which an app must be able
// to replay.
var (
	subscriberDefaults = appRetries()
	queueDefaults      = (&op.Configuration{Create: true, Queue: true, Settings: subscriberDefaults}).Op().Changes
	topicDefaults      = overrides(map[op.Setting]uint64{op.SettingRetentionSettled: 0})
)

func overrides(values map[op.Setting]uint64) (o op.Overrides) {
	for s, value := range values { // order-free: With sorts
		o = o.With(s, value)
	}
	return o
}

func appRetries() (o op.Overrides) {
	for s := op.Setting(1); s.Valid(); s++ {
		if IsRetry(s) {
			o = o.With(s, s.Info().AppRetry)
		}
	}
	return o
}

// Defaults returns the settings that s gets unless its code states others.
func (s *Section) Defaults() op.Overrides {
	switch {
	case s.Group != "":
		return subscriberDefaults
	case s.IsQueue:
		return queueDefaults
	}
	return topicDefaults
}

// Settings returns the settings that s states.
func (s *Section) Settings() (settings op.Overrides) {
	for setting := op.Setting(1); setting < op.SettingEnd; setting++ {
		if v := s.Value(NewKey(s.Group, KindSetting, setting.String())); v.Text != "" {
			settings = settings.With(setting, SettingValue(v.Text))
		}
	}
	return settings
}

// IsRetry reports whether s is one of the settings that the consumers of a
// subscriber may declare.
func IsRetry(s op.Setting) bool { return s.Info().AppRetry != 0 }
