package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// withDefaults returns s with defaults for zero fields, clamped to the limits.
func withDefaults(s op.Settings) op.Settings {
	s = s.WithDefaults()
	s.PartitionDefaultCount = min(s.PartitionDefaultCount, wire.MaxPartitions)
	return s
}
