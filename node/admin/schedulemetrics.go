package admin

import "github.com/mortarmq/mortarmq/node/inspect"

var (
	scheduleCount       = gauge("topic_schedules", "Schedules of a queue, paused ones too. Absent if it has never had any.", "topic")
	scheduleOccurrences = counter("topic_schedule_occurrences_total", "Occurrences of a queue's schedules, by outcome: job, skipped or missed.",
		"topic", "outcome")
	scheduleOverdue = gauge("topic_schedule_overdue_seconds", "Age of the oldest occurrence that has neither made a job nor been counted.", "topic")
)

func scheduleMetrics(e seriesSink, topic string, s *inspect.ScheduleStats) {
	if s == nil {
		return
	}
	e.put(scheduleCount, float64(s.Count), topic)
	e.put(scheduleOccurrences, float64(s.Jobs), topic, "job")
	e.put(scheduleOccurrences, float64(s.Skipped), topic, "skipped")
	e.put(scheduleOccurrences, float64(s.Missed), topic, "missed")
	e.put(scheduleOverdue, float64(s.OverdueMillis)/1000, topic)
}

// sumScheduleStats returns the sum of two, either of which may be nil.
func sumScheduleStats(a, b *inspect.ScheduleStats) *inspect.ScheduleStats {
	if a == nil {
		return b
	}
	sum := *a
	if b != nil {
		sum.Count += b.Count
		sum.Jobs += b.Jobs
		sum.Skipped += b.Skipped
		sum.Missed += b.Missed
		sum.OverdueMillis = max(a.OverdueMillis, b.OverdueMillis)
	}
	return &sum
}
