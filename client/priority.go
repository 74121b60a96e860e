package client

import "github.com/mortarmq/mortarmq/wire"

// Priority says which job of a queue starts first. No job starts while one of a
// higher priority could. A job keeps its priority through retries, delays, dead
// letters and redrives. Partitioned groups deliver in the order of the log,
// whatever the priorities.
type Priority = wire.Priority

// The priorities. The zero value is PriorityNormal.
const (
	PriorityLowest  = wire.PriorityLowest
	PriorityLow     = wire.PriorityLow
	PriorityNormal  = wire.PriorityNormal
	PriorityHigh    = wire.PriorityHigh
	PriorityHighest = wire.PriorityHighest
)

// ParsePriority returns the priority with a name: lowest, low, normal, high or
// highest.
func ParsePriority(name string) (Priority, error) { return wire.ParsePriority(name) }
