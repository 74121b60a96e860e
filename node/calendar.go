package node

import "github.com/mortarmq/mortarmq/clock"

// Calendar knows the lines of cron and the time zones, which the deterministic
// core does not. Only a leader asks it, and writes the answers into its ops.
type Calendar interface {
	// Next returns the first occurrence of a line after a time, in a zone or
	// for "" in UTC. It returns 0 if it does not know the line or the zone.
	Next(cron, zone string, after clock.WallMillis) clock.WallMillis
	// Format returns a time as RFC 3339, in UTC.
	Format(clock.WallMillis) string
}
