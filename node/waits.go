package node

import "github.com/mortarmq/mortarmq/node/internal/host"

// waits decide when the node logs that it waits, or refuses, for a shortage.
type waits struct {
	journal, files, space host.Throttle
	producers, share      host.Throttle
	// What the log said last, so that it also says when it ends.
	stalled, low bool
}
