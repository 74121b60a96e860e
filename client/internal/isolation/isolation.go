// Package isolation lets the workers of a process take turns with their
// suspects, because a crash costs every job of the process an attempt
// (queues.md, "Poison messages"). It knows no jobs and has no timer: it tells
// each worker how long to wait, and wakes it if that changes.
//
// Invariants:
//
//  1. At most one member has the turn.
//  2. A turn has at most one pause, which lasts at most pauseMax.
//  3. After a pause, as much time passes without one.
package isolation

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/clock"
)

const (
	// pauseMax bounds the pause of the other workers. It is no multiple of a
	// lease, because one queue's long lease must not stop the others.
	pauseMax = 30 * clock.Second
	// drainMax is the part of it for which the suspect waits for their jobs.
	drainMax = 15 * clock.Second
)

// Process is a set of workers that die together.
type Process struct {
	now func() clock.Instant
	// holder has the turn. Every step of every worker reads it, so that needs
	// no lock.
	holder atomic.Pointer[Member]

	mu       sync.Mutex
	members  map[*Member]bool
	busy     map[*Member]bool // not yet quiet; nil before the pause of a turn
	pausedAt clock.Instant    // when the last pause began
	paused   clock.Duration   // how long it lasted, once its turn has ended
}

// New returns a Process without members. now reads a monotonic clock.
func New(now func() clock.Instant) *Process {
	return &Process{now: now, members: map[*Member]bool{}}
}

// Member is one worker of a Process.
type Member struct {
	process *Process
	wake    func()
}

// Member returns a member that has not joined yet. wake is called when Take or
// Taken may answer differently. It must not block, or call the Process.
func (p *Process) Member(wake func()) *Member { return &Member{p, wake} }

func (p *Process) wakeAllBut(m *Member) {
	for other := range p.members {
		if other != m {
			other.wake()
		}
	}
}

// Join adds a worker that has no job yet.
func (m *Member) Join() {
	p := m.process
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.members) == 0 {
		p.paused = 0 // nobody is left who has earned a rest
	}
	p.members[m] = true
}

// Leave removes the worker, and ends its turn.
func (m *Member) Leave() {
	p := m.process
	p.mu.Lock()
	delete(p.members, m)
	p.mu.Unlock()
	m.Quiet()
	m.Release()
}

// Take takes the turn or keeps it, unless another member has it. The suspect
// may start if wait is 0. Otherwise the worker asks again after that time.
func (m *Member) Take() (wait clock.Duration, ok bool) {
	p := m.process
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holder.CompareAndSwap(nil, m) {
		p.wakeAllBut(m)
	} else if p.holder.Load() != m {
		return 0, false
	}

	now := p.now()
	if p.busy == nil {
		// Without a rest, many suspects in one queue would starve the others.
		if rest := p.pausedAt.Add(2 * p.paused).Sub(now); rest > 0 && p.paused > 0 && len(p.members) > 1 {
			return rest, true
		}
		p.pausedAt = now
		p.busy = maps.Clone(p.members)
		delete(p.busy, m)
		p.wakeAllBut(m)
	}
	if len(p.busy) == 0 {
		return 0, true
	}
	return max(p.pausedAt.Add(drainMax).Sub(now), 0), true
}

// Release ends the member's turn, if it has it.
func (m *Member) Release() {
	p := m.process
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.holder.CompareAndSwap(m, nil) {
		return
	}
	if p.busy != nil {
		p.paused = min(p.now().Sub(p.pausedAt), pauseMax)
		p.busy = nil
	}
	p.wakeAllBut(m)
}

// Taken reports whether another member has the turn, and for how long this one
// still has to pause for it.
func (m *Member) Taken() (pause clock.Duration, taken bool) {
	p := m.process
	if holder := p.holder.Load(); holder == nil || holder == m {
		return 0, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy == nil {
		return 0, true
	}
	return max(p.pausedAt.Add(pauseMax).Sub(p.now()), 0), true
}

// DrainTime returns the age from which a handler no longer delays Quiet.
// Otherwise one long job would make every suspect wait for drainMax.
func (m *Member) DrainTime() clock.Duration { return drainMax }

// Quiet says that a worker that pauses holds no job any more.
func (m *Member) Quiet() {
	p := m.process
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.busy[m] {
		return
	}
	delete(p.busy, m)
	if len(p.busy) == 0 {
		p.holder.Load().wake()
	}
}
