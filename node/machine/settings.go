package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Defaults of the settings that EpochStart leaves 0 (configuration.md).
const (
	defaultMaxAttempts   = 5
	defaultBackoffBaseMs = 1000
	defaultBackoffMaxMs  = 30_000
	defaultPartitions    = 4
	defaultMaxTopics     = wire.MaxTopicPairs
	defaultDedupBytes    = 256 << 20
)

// withDefaults returns s with defaults for what is 0, cut to what is possible.
func withDefaults(s op.Settings) op.Settings {
	setDefault(&s.DeliveryMaxAttempts, defaultMaxAttempts)
	setDefault(&s.RetryBackoffBaseMs, defaultBackoffBaseMs)
	setDefault(&s.RetryBackoffMaxMs, defaultBackoffMaxMs)
	setDefault(&s.PartitionDefaultCount, defaultPartitions)
	s.PartitionDefaultCount = min(s.PartitionDefaultCount, wire.MaxPartitions)
	setDefault(&s.MaxTopics, defaultMaxTopics)
	setDefault(&s.ProducerWindowBytes, defaultDedupBytes)
	return s
}

func setDefault[T uint16 | uint32 | uint64](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}
