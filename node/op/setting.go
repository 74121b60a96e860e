package op

import "github.com/mortarmq/mortarmq/wire"

// Setting names something that an operator can set for one topic or one group
// (broker.md, "Settings of topics and groups").
type Setting uint8

// The settings. Their numbers are on disk: they are never reused, and a new one
// belongs to a new format version.
const (
	SettingLease Setting = iota + 1
	SettingAttempts
	SettingBackoffBase
	SettingBackoffMax
	SettingMaxUnsettled
	SettingMessageBytes
	SettingPublishRate
	SettingRetentionSettled
	SettingRetentionGrace
	SettingRetentionMillis
	SettingRetentionBytes
	SettingRetentionForce
	SettingDeadLetterRetention
	SettingGroupIdle

	// SettingEnd is one above the last setting.
	SettingEnd
)

// Unit is what the value of a setting counts.
type Unit uint8

// The units.
const (
	UnitCount Unit = iota
	UnitMillis
	UnitBytes
	UnitBool // 0 or 1
)

// SettingInfo describes a setting. A topic can have every setting.
type SettingInfo struct {
	Name     string
	Unit     Unit
	Min, Max uint64
	Default  uint64 // unless the broker has a configuration key of this name
	OfGroups bool   // a group can have it, too, and otherwise has its topic's
	Usage    string
}

const (
	dayMillis     = 24 * 60 * 60 * 1000
	centuryMillis = 36500 * dayMillis
)

var settingInfos = [SettingEnd]SettingInfo{
	SettingLease: {Name: "delivery_lease_ms", Unit: UnitMillis, Min: 500, Max: dayMillis, OfGroups: true,
		Usage: "time after which an unanswered delivery is repeated, unless the consumer renews its lease"},
	SettingAttempts: {Name: "delivery_max_attempts", Min: 1, Max: 1000, OfGroups: true,
		Usage: "failed deliveries after which a message becomes a dead letter"},
	SettingBackoffBase: {Name: "retry_backoff_base_ms", Unit: UnitMillis, Min: 100, Max: dayMillis, OfGroups: true,
		Usage: "delay before a message's first redelivery; it doubles with each further one"},
	SettingBackoffMax: {Name: "retry_backoff_max_ms", Unit: UnitMillis, Min: 100, Max: dayMillis, OfGroups: true,
		Usage: "longest delay before a redelivery, also the first"},
	SettingMaxUnsettled: {Name: "max_unsettled", Min: 1, Max: wire.MaxUnsettled, Default: wire.MaxUnsettled, OfGroups: true,
		Usage: "messages of one partition that are delivered to a group and not settled; with 1, none overtakes one that failed"},
	SettingMessageBytes: {Name: "message_max_bytes", Unit: UnitBytes, Min: 1, Max: wire.MaxValueLen, Default: wire.MaxValueLen,
		Usage: "size of the largest message that may be published: value and headers"},
	SettingPublishRate: {Name: "publish_max_rate", Max: 10_000_000,
		Usage: "messages that all connections together may publish per second; 0 means no limit"},
	SettingRetentionSettled: {Name: "retention_settled", Unit: UnitBool, Max: 1,
		Usage: "remove messages that every group of their topic has settled, if there is a group"},
	SettingRetentionGrace: {Name: "retention_grace_ms", Unit: UnitMillis, Max: dayMillis, Default: 60_000,
		Usage: "time for which retention_settled keeps a settled message at least"},
	SettingRetentionMillis: {Name: "retention_ms", Unit: UnitMillis, Max: centuryMillis,
		Usage: "age at which messages are removed; 0 means never"},
	SettingRetentionBytes: {Name: "retention_bytes", Unit: UnitBytes, Max: 1 << 50,
		Usage: "size of a partition beyond which its oldest messages are removed; 0 means no limit"},
	SettingRetentionForce: {Name: "retention_force", Unit: UnitBool, Max: 1,
		Usage: "age and size also remove messages that a group has not settled: it loses them"},
	SettingDeadLetterRetention: {Name: "dlq_retention_ms", Unit: UnitMillis, Max: centuryMillis,
		Usage: "time after which dead letters are removed; 0 means never"},
	SettingGroupIdle: {Name: "group_idle_ms", Unit: UnitMillis, Max: centuryMillis, OfGroups: true,
		Usage: "time without members after which a group is deleted; 0 means never"},
}

// Valid reports whether there is such a setting.
func (s Setting) Valid() bool { return s > 0 && s < SettingEnd }

// Info describes a valid setting.
func (s Setting) Info() SettingInfo { return settingInfos[s] }

func (s Setting) String() string { return settingInfos[s].Name }
