package task

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// statuses is what a run knows of its job's status.
type statuses struct {
	mu     sync.Mutex // held during a request, which keeps the values in order
	stored map[string]api.StatusEntry
	calls  map[string]uint32 // outside steps, in this run

	repeated map[string]bool // the keys whose stored value this run has set again
}

// nextVersion orders the values of a key in the same way in each run. A replay
// skips the calls inside steps, so those only take the places in between.
func (s *statuses) nextVersion(key string, isInStep bool) uint32 {
	if isInStep {
		return 2*s.calls[key] + 1
	}
	if s.calls == nil {
		s.calls = map[string]uint32{}
	}
	s.calls[key]++
	return 2 * s.calls[key]
}

// isReplay reports whether a call only repeats what an earlier run has done.
// Goroutines repeat their calls in any order. But a retry that never sets the
// stored value has taken another path, and replaces it.
func (s *statuses) isReplay(key string, text []byte, version uint32, isInStep bool) bool {
	stored := s.stored[key]
	start, isCut := bytes.CutSuffix([]byte(stored.Preview), []byte("…"))
	if bytes.Equal(stored.Value, text) || isCut && bytes.HasPrefix(text, start) {
		if s.repeated == nil {
			s.repeated = map[string]bool{}
		}
		s.repeated[key] = true
	}
	return version < stored.Version || version == stored.Version && !isInStep && s.repeated[key]
}

// SetStatus stores value as up to 64 KiB of JSON, which Job.Status reads or
// awaits. A later call overwrites it, and a replay never brings an older value
// back. It may be called inside a step. Its failure ends the run.
func SetStatus(ctx context.Context, key string, value any) error {
	r := runOf(ctx)
	if r == nil {
		return errNoJob(key)
	}
	text, err := encodeAny(r.strictness, fmt.Sprintf("status %q", key), value)
	if err := cmp.Or(err, wire.CheckStepName([]byte(key)), checkSize(text, wire.MaxStepValue)); err != nil {
		return r.endWith(client.Reject(fmt.Errorf("the status %q cannot be saved: %w", key, err)))
	}

	r.status.mu.Lock()
	defer r.status.mu.Unlock()
	isInStep := ctx.Value(stepKey{}) != nil
	version := r.status.nextVersion(key, isInStep)
	if r.status.isReplay(key, text, version, isInStep) {
		return nil
	}
	// A running step may finish, even if the one beside it has ended the run.
	if !isInStep {
		if err := r.saveFailures(ctx); err != nil {
			return err
		}
	}
	if _, err := r.send(ctx, request{Action: wire.WorkflowStatus, Name: key, Value: text, Version: version}); err != nil {
		return r.endWith(err)
	}
	return nil
}
