package op

import (
	"strconv"

	"github.com/mortarmq/mortarmq/wire"
)

// Setting names something that an operator can set for one topic or one group
// (broker.md, "Settings of topics and groups").
type Setting uint8

// The settings. Their numbers are on disk: they are never reused, and a new one
// goes last (CONTRIBUTING.md, "Add a setting of topics or groups").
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
	SettingMaxBlocked
	SettingDedupWindow
	SettingRevokeMax
	SettingFair
	SettingMaxRunning
	SettingMaxRunningPerKey
	SettingMaxRate
	SettingMaxRatePerKey
	SettingMaxBurst
	SettingRetryJitter
	SettingProbation
	SettingPaused
	SettingDelayHoldsKey
	SettingDeadLetterOnReceive
	SettingDedupGeneration
	SettingKeepFinished
	SettingKeyRunFailsTogether
	SettingProbationWait
	SettingRetryKeepsName
	SettingReplaceKeepsDue
	SettingPrivateResults
	SettingHistory
	SettingHistorySteps
	SettingMaxCost
	SettingMaxBurstPerKey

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
	UnitRate // per hour, or see Rate.Value
)

// SettingInfo is a row of the table of settings. Configuration keys, parsing,
// help, describe and docs/reference/settings.md follow from it. A topic can
// have every setting.
type SettingInfo struct {
	Name     string
	Unit     Unit
	Min, Max uint64
	// Default is in force where group, topic and configuration say nothing.
	// Apply replays old logs with it, so it never changes after a release.
	Default  uint64
	OfGroups bool // a group can have it, too, and otherwise has its topic's
	Usage    string
	// HasKey says that a configuration key of this name replaces Default.
	HasKey bool
	// Since is the first format version whose log may name the setting. An
	// older binary cannot decode a Set with it, not even one that removes it.
	Since uint8
	// ZeroMeans, if it is not empty, says what the value 0 stands for, though
	// Min is higher. A topic or group may have it from format version 4 on.
	ZeroMeans string
	// SharedOnly says that partitioned groups ignore the setting.
	SharedOnly bool
}

// Allows reports whether a topic or group may have a value.
func (i SettingInfo) Allows(value uint64) bool {
	if i.Unit == UnitRate {
		value = RateOf(value).PerHour()
	}
	return i.Min <= value && value <= i.Max || value == 0 && i.ZeroMeans != ""
}

const (
	dayMillis     = 24 * 60 * 60 * 1000
	centuryMillis = 36500 * dayMillis
	rateMax       = 1_000_000 * 3600
)

var settingInfos = [SettingEnd]SettingInfo{
	SettingLease: {
		Name: "delivery_lease_ms", Since: versionOperable, OfGroups: true, HasKey: true,
		Unit: UnitMillis, Default: 30_000, Min: 500, Max: dayMillis,
		Usage: "time after which an unanswered delivery is repeated, unless the consumer renews its lease",
	},
	SettingAttempts: {
		Name: "delivery_max_attempts", Since: versionOperable, OfGroups: true, HasKey: true,
		Default: 5, Min: 1, Max: 1000, ZeroMeans: "attempts without end",
		Usage: "failed deliveries after which a message becomes a dead letter",
	},
	SettingBackoffBase: {
		Name: "retry_backoff_base_ms", Since: versionOperable, OfGroups: true, HasKey: true,
		Unit: UnitMillis, Default: 1000, Min: 100, Max: dayMillis, ZeroMeans: "no backoff in a shared group, and 100 in a partitioned one",
		Usage: "delay before a message's first redelivery; it doubles with each further one",
	},
	SettingBackoffMax: {
		Name: "retry_backoff_max_ms", Since: versionOperable, OfGroups: true, HasKey: true,
		Unit: UnitMillis, Default: 30_000, Min: 100, Max: dayMillis,
		Usage: "longest delay before a redelivery, also the first",
	},
	SettingMaxUnsettled: {
		Name: "max_unsettled", Since: versionOperable, OfGroups: true,
		Default: wire.MaxUnsettled, Min: 1, Max: wire.MaxUnsettled,
		Usage: "messages of one partition that are delivered to a group and not settled; with 1, none overtakes one that failed",
	},
	SettingMessageBytes: {
		Name: "message_max_bytes", Since: versionOperable,
		Unit: UnitBytes, Default: wire.MaxValueLen, Min: 1, Max: wire.MaxValueLen,
		Usage: "size of the largest message that may be published: value and headers",
	},
	SettingPublishRate: {
		Name: "publish_max_rate", Since: versionOperable,
		Default: 0, Min: 0, Max: 10_000_000,
		Usage: "messages that all connections together may publish per second; 0 means no limit",
	},
	SettingRetentionSettled: {
		Name: "retention_settled", Since: versionOperable, HasKey: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "remove messages that every group of their topic has settled, if there is a group",
	},
	SettingRetentionGrace: {
		Name: "retention_grace_ms", Since: versionOperable, HasKey: true,
		Unit: UnitMillis, Default: 60_000, Min: 0, Max: dayMillis,
		Usage: "time for which retention_settled keeps a settled message at least",
	},
	SettingRetentionMillis: {
		Name: "retention_ms", Since: versionOperable, HasKey: true,
		Unit: UnitMillis, Default: 0, Min: 0, Max: centuryMillis,
		Usage: "age at which messages are removed; 0 means never",
	},
	SettingRetentionBytes: {
		Name: "retention_bytes", Since: versionOperable, HasKey: true,
		Unit: UnitBytes, Default: 0, Min: 0, Max: 1 << 50,
		Usage: "size of a partition beyond which its oldest messages are removed; 0 means no limit",
	},
	SettingRetentionForce: {
		Name: "retention_force", Since: versionOperable, HasKey: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "age and size also remove messages that a group has not settled: it loses them",
	},
	SettingDeadLetterRetention: {
		Name: "dlq_retention_ms", Since: versionOperable, HasKey: true,
		Unit: UnitMillis, Default: 0, Min: 0, Max: centuryMillis,
		Usage: "time after which dead letters are removed; 0 means never",
	},
	SettingGroupIdle: {
		Name: "group_idle_ms", Since: versionOperable, OfGroups: true, HasKey: true,
		Unit: UnitMillis, Default: 0, Min: 0, Max: centuryMillis,
		Usage: "time without members after which a group is deleted; 0 means never",
	},
	SettingMaxBlocked: {
		Name: "max_blocked", Since: VersionFourth, OfGroups: true,
		Default: 1_000_000, Min: 1, Max: 10_000_000,
		Usage: "runs of waiting jobs that a partition indexes by key and priority; later jobs wait in the order of the log",
	},
	SettingDedupWindow: {
		Name: "dedup_window_ms", Since: VersionFourth,
		Unit: UnitMillis, Default: 300_000, Min: 1, Max: 7 * dayMillis,
		Usage: "time in which a second publish with the same message id is not stored",
	},
	SettingRevokeMax: {
		Name: "revoke_max_ms", Since: VersionFourth, OfGroups: true,
		Unit: UnitMillis, Default: 3_600_000, Min: 10_000, Max: 7 * dayMillis,
		Usage: "longest time that a partition waits for running handlers before it moves, if their consumer asks for that",
	},
	SettingFair: {
		Name: "fair", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "start the job of the key that has the fewest running jobs, so that keys share the workers",
	},
	SettingMaxRunning: {
		Name: "max_running", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Default: 0, Min: 0, Max: 1_000_000,
		Usage: "jobs that may be in flight at once; 0 means no limit",
	},
	SettingMaxRunningPerKey: {
		Name: "max_running_per_key", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Default: 0, Min: 0, Max: 1_000_000,
		Usage: "jobs of one key that may be in flight at once; 0 means no limit",
	},
	SettingMaxRate: {
		Name: "max_rate", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitRate, Default: 0, Min: 0, Max: rateMax,
		Usage: "how often a job may start, retries included; 0 means no limit",
	},
	SettingMaxRatePerKey: {
		Name: "max_rate_per_key", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitRate, Default: 0, Min: 0, Max: rateMax,
		Usage: "how often a job of one key may start, retries included; 0 means no limit",
	},
	SettingMaxBurst: {
		Name: "max_burst", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Default: 1, Min: 1, Max: wire.MaxCost,
		Usage: "jobs, or their cost, that may start at once under max_rate, after a quiet time; also the default of max_burst_per_key",
	},
	SettingRetryJitter: {
		Name: "retry_jitter_percent", Since: VersionFifth, OfGroups: true,
		Default: 0, Min: 0, Max: 100,
		Usage: "each backoff is shortened at random by up to this much, so that retries do not come together",
	},
	SettingProbation: {
		Name: "probation", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 1, Min: 0, Max: 1,
		Usage: "give few jobs to a worker that fails all of them while other workers succeed",
	},
	SettingPaused: {
		Name: "paused", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "start no job; a group is paused if it or its topic has this",
	},
	SettingDelayHoldsKey: {
		Name: "delay_holds_key", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "with order=key, later jobs of a key wait for a delayed one, as in a FIFO queue of SQS",
	},
	SettingDeadLetterOnReceive: {
		Name: "dead_letter_on_receive", Since: VersionFifth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "a job without attempts left becomes a dead letter only when a receive would get it, and runs again if the dead-letter topic is missing, as in SQS",
	},
	SettingDedupGeneration: {
		Name: "dedup_generation", Since: VersionFifth,
		Default: 0, Min: 0, Max: 1 << 50,
		Usage: "a message id counts as repeated only under the same value, so raising it forgets the topic's ids; a purge raises it in a FIFO queue of SQS",
	},
	SettingKeepFinished: {
		Name: "keep_finished_ms", Since: VersionFifth, OfGroups: true,
		Unit: UnitMillis, Default: dayMillis, Min: 1000, Max: 400 * dayMillis,
		Usage: "time for which a shared group remembers how a job has ended",
	},
	SettingKeyRunFailsTogether: {
		Name: "key_run_fails_together", Since: VersionSixth, OfGroups: true, SharedOnly: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "with order=key, jobs that were received behind a failed one of their key lose an attempt too, as in a FIFO queue of SQS",
	},
	SettingProbationWait: {
		Name: "probation_wait_ms", Since: VersionSixth, OfGroups: true, SharedOnly: true,
		Unit: UnitMillis, Default: 300_000, Min: 0, Max: dayMillis,
		Usage: "time for which a job's last attempt waits for a busy worker, rather than go to one that fails all its jobs",
	},
	SettingRetryKeepsName: {
		Name: "retry_keeps_name", Since: VersionSixth,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "a dead job that is retried or redriven takes turns with the other jobs of its name or schedule",
	},
	SettingReplaceKeepsDue: {
		Name: "replace_keeps_due", Since: VersionSixth,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "a publish with replace spares a job that is due and the only one of its name; the new job runs after it",
	},
	SettingPrivateResults: {
		Name: "private_results", Since: VersionSixth,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "the results of jobs need the right read, consume or operate; otherwise each publisher can read them all",
	},
	SettingHistory: {
		Name: "history_ms", Since: VersionSeventh, HasKey: true,
		Unit: UnitMillis, Default: 0, Min: 0, Max: 400 * dayMillis,
		Usage: "time for which a queue keeps the arguments, attempts and logs of its jobs; 0 keeps none, and erases what it has",
	},
	SettingHistorySteps: {
		Name: "history_steps", Since: VersionEighth, HasKey: true,
		Unit: UnitBool, Default: 0, Min: 0, Max: 1,
		Usage: "keep the steps, signals, status and result of a finished workflow for history_ms, if that is longer than keep_finished_ms",
	},
	SettingMaxCost: {
		Name: "max_cost", Since: VersionEighth,
		Default: 1_000_000, Min: 1, Max: wire.MaxCost,
		Usage: "highest cost that a job may be published with; max_rate and max_rate_per_key count each job by its cost",
	},
	SettingMaxBurstPerKey: {
		Name: "max_burst_per_key", Since: VersionNinth, OfGroups: true, SharedOnly: true,
		Default: 0, Min: 0, Max: wire.MaxCost,
		Usage: "jobs of one key, or their cost, that may start at once under max_rate_per_key; 0 means the value of max_burst",
	},
}

// Valid reports whether there is such a setting.
func (s Setting) Valid() bool { return s > 0 && s < SettingEnd }

// Info describes a valid setting.
func (s Setting) Info() SettingInfo { return settingInfos[s] }

func (s Setting) String() string { return settingInfos[s].Name }

// Format writes a value of the setting as an operator would.
func (s Setting) Format(value uint64) string {
	switch {
	case value == Unset:
		return "default"
	case s.Info().Unit != UnitRate || value == 0:
		return strconv.FormatUint(value, 10)
	}
	return RateOf(value).String()
}
