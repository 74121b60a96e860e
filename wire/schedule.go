package wire

// The headers that a schedule gives each of its jobs.
const (
	HeaderScheduleName = "schedule-name"
	HeaderScheduleTime = "schedule-time" // the nominal time, as RFC 3339 in UTC
)

// Limits of schedules. Apply depends on the first two, so only a new format
// version can change them.
const (
	// MaxSchedules bounds the schedules of all queues together.
	MaxSchedules = 100_000
	// MaxSchedulesBytes bounds their names, rules and jobs together.
	MaxSchedulesBytes = 64 << 20
	// MaxScheduleNameLen bounds the name of one, in bytes.
	MaxScheduleNameLen = 200
	// MaxScheduleJobBytes bounds key, headers and value of its job together.
	MaxScheduleJobBytes = 32 << 10
	// MaxCronLen bounds its line of cron, in bytes.
	MaxCronLen = 1000
	// MinEveryMillis is its shortest interval. The longest is
	// MaxLongDelayMillis.
	MinEveryMillis = 1000
	// MissedAfterMillis is how late an occurrence may be without being missed.
	MissedAfterMillis = 60_000
)
