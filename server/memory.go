//go:build linux || darwin || windows

package server

import (
	"log/slog"

	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/replica"
)

const (
	// memoryAmple is the memory that the default buffer and cache sizes need,
	// including copies and garbage.
	memoryAmple = 2 << 30
	// Below memoryMin, the buffers and caches shrink no further. Smaller ones
	// would disconnect well-behaved clients.
	memoryMin = 256 << 20
	// waitBytes is the memory of one HTTP request that waits for a job: a
	// connection, and the stacks of three goroutines.
	waitBytes = 64 << 10
)

// budgetPercent returns the percentage of the default buffer and cache sizes
// that fits into memory bytes. A memory of 0 means no limit.
func budgetPercent(memory int64) int64 {
	if memory <= 0 || memory >= memoryAmple {
		return 100
	}
	return max(memory, memoryMin) * 100 / memoryAmple
}

// maxWaits returns how many requests that wait for a job fit into two fifths of
// memory bytes. It returns 0 if memory is unlimited, or suffices for the node's
// own maximum.
func maxWaits(memory int64) int {
	fit := max(memory, memoryMin) / waitBytes * 2 / 5
	if memory <= 0 || fit >= operator.WaitsMax {
		return 0
	}
	return int(fit)
}

// fitMemory shrinks the buffers and caches in c to fit into memory bytes. It
// changes only limits that slow clients down when they are reached. The limits
// on replicated state stay, because they must be the same on every node.
func fitMemory(c *node.Config, memory int64) {
	percent := budgetPercent(memory)
	if percent == 100 {
		return
	}
	share := func(bytes int64) int64 { return bytes * percent / 100 }
	c.Store.TailBytesMax = share(64 << 20)
	c.Store.UnwrittenBytesMax = share(128 << 20)
	c.Store.ReadCacheBytes = share(64 << 20)
	c.Session.StrangerBytes = int(share(32 << 20))
	c.Session.InputBytes = int(share(128 << 20))
	c.Session.OutputBytes = int(share(128 << 20))
	c.Session.AnswerBytes = int(share(64 << 20))
	c.Session.MaxCalls = maxWaits(memory) * 3 / 2 // each call has a stack, and waiting calls must leave room for others
	c.PendingBytesMax = int(share(replica.PendingBytesMax))
	c.HeldBytesMax = share(256 << 20)
}

// logMemory logs if the memory limit has made fitMemory shrink the buffers and
// caches.
func logMemory(log *slog.Logger, memory int64) {
	percent := budgetPercent(memory)
	switch {
	case percent == 100:
	case memory < memoryMin:
		log.Warn("the memory limit is too low for the smallest buffers and caches: raise it, or load may end the broker", "limit", memory, "needed", memoryMin)
	default:
		log.Info("buffers and caches are reduced to fit the memory limit", "limit", memory, "percent", percent)
	}
}
