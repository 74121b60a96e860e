package inspect

import "github.com/mortarmq/mortarmq/clock"

// DiskState is how well a node's disk keeps up.
type DiskState uint8

// The states, numbered as mortarmq_disk_state.
const (
	DiskWell DiskState = iota
	DiskSlow
	DiskHung
)

// DiskInfo is what a node has measured of its disk.
type DiskInfo struct {
	State  DiskState
	Reason string // empty for DiskWell
	// SyncTook is the time of the journal's last write and sync.
	SyncTook clock.Duration
	// Waited is for how long a queue with requests has completed none.
	Waited clock.Duration
}
