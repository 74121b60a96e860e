package wire

// The limits of costs. Apply depends on them, so they never change.
const (
	// MaxCost bounds the cost of a job, and the cost that a run reports.
	MaxCost = 1_000_000_000
	// MaxLimitedKeys bounds the keys of a shared group that have limits of
	// their own.
	MaxLimitedKeys = 100_000
	// MaxLimitedKeysInAll bounds those of all groups together.
	MaxLimitedKeysInAll = 500_000
)
