package session

import (
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// workerName returns the name of the worker that a receive is for, or "".
func (c *clientConn) workerName(m *wire.Receive) string {
	rr := c.receiver
	if m.Flags&wire.FlagReceiveWorker != 0 {
		// Most connections have one name. Then this allocates nothing.
		if rr.LastWorker != string(m.Worker) {
			rr.LastWorker = string(m.Worker)
		}
		return rr.LastWorker
	}
	if rr.OwnWorker == "" {
		// The address is not enough: all pipes of a process have the same.
		rr.OwnWorker = c.remote + "/" + strconv.FormatUint(uint64(c.ID()&^net.FirstAccepted), 10)
	}
	return rr.OwnWorker
}

// Worker is what the leader knows of a worker of a shared group.
type Worker struct {
	Name                string // "" for all callers without one
	Receives, Running   int
	Successes, Failures uint64
	SinceReceive        clock.Duration // since its last receive began
	OldestRunning       clock.Duration // since its oldest running job was leased
	OnProbation         bool
	NextJob             clock.Duration // on probation: until it may get one
	Failing             bool           // its last five different jobs have failed
}

// Workers returns up to most workers of a shared group, those on probation
// first.
func (s *Sessions) Workers(id op.GroupID, most int) []Worker {
	var list []Worker
	for _, w := range s.shared.Workers(id, most) {
		list = append(list, Worker(w))
	}
	return list
}

// WorkerOf returns the name of the worker that has a job of a shared group, or
// had it last. It returns "" if the job was acked, if the worker has no name,
// or if this leader does not know.
func (s *Sessions) WorkerOf(id op.GroupID, part op.PartitionID, seq op.Sequence) string {
	return s.shared.WorkerOf(id, part, seq)
}
