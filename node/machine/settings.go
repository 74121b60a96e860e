package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// withDefaults returns s with defaults for what is 0, cut to what is possible.
func withDefaults(s op.Settings) op.Settings {
	s = s.WithDefaults()
	s.PartitionDefaultCount = min(s.PartitionDefaultCount, wire.MaxPartitions)
	return s
}
