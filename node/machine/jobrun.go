package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// keyID names a subqueue: 48 bits of the hash of a key, or one of the constants
// below. Two keys with one id are handled as one key.
type keyID uint64

// The ids that stand for no single key. Their numbers are in checkpoints.
const (
	// keyIgnored has the jobs of a group that is not keyed. If it becomes
	// keyed, the leader reads their records and moves them to their keys.
	keyIgnored keyID = iota
	// keyUnread has jobs of which the priority is not known either. They cannot
	// start until the leader has read their records.
	keyUnread
	// keyNone has the jobs without a key.
	keyNone
	keyFirst
)

// keyIDOf returns the id for the key of an index step.
func keyIDOf(hash op.KeyHash) keyID {
	switch hash {
	case 0:
		return keyIgnored
	case op.NoKey:
		return keyNone
	}
	return max(keyID(mix(uint64(hash))>>16), keyFirst)
}

// jobTag is what the index knows of a job. The zero value is that of each job
// of a plain queue.
type jobTag struct {
	key      keyID
	priority wire.Priority
}

func (t jobTag) pack() uint64 { return uint64(t.key)<<3 | uint64(t.priority)&7 }

func unpackTag(x uint64) jobTag { return jobTag{keyID(x >> 3), wire.Priority(x<<5) >> 5} }

// A jobRun has at most runMax jobs, so that it fits into a pair.
const (
	runBits = 13
	runMax  = 1 << runBits
)

// jobRun is consecutive jobs with one tag. They were never delivered, and wait
// for no delay.
type jobRun struct {
	first, last op.Sequence
	tag         jobTag
}

func (r jobRun) len() int { return int(r.last - r.first + 1) }

func (r jobRun) pair() keyValue {
	return keyValue{uint64(r.last), r.tag.pack()<<runBits | uint64(r.last-r.first)}
}

func runOf(p keyValue) jobRun {
	return jobRun{op.Sequence(p.Key - p.Value%runMax), op.Sequence(p.Key), unpackTag(p.Value >> runBits)}
}

// runSet is runs that do not overlap, by their last sequences.
type runSet struct {
	pairs pairSet
	jobs  int
}

// from returns the first run that has seq or a later job.
func (s *runSet) from(seq op.Sequence) (jobRun, bool) {
	p, ok := s.pairs.Ceiling(keyValue{Key: uint64(seq)})
	return runOf(p), ok
}

// find returns the run that has seq.
func (s *runSet) find(seq op.Sequence) (jobRun, bool) {
	r, ok := s.from(seq)
	return r, ok && r.first <= seq
}

// countBelow returns the number of jobs below seq, and how many runs it has
// visited for that.
func (s *runSet) countBelow(seq op.Sequence) (jobs, visited int) {
	if _, ok := s.from(seq); !ok {
		return s.jobs, 0
	}
	for p := range s.pairs.From(0) {
		r := runOf(p)
		if r.first >= seq {
			break
		}
		jobs += int(min(r.last+1, seq) - r.first)
		visited++
	}
	return jobs, visited
}
