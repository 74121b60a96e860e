package task

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task/internal/replay"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// statuses is what a run knows of its job's status.
type statuses struct {
	mu       sync.Mutex        // held during a request, which keeps the values in order
	versions map[string]uint32 // of the keys that have a value
	calls    map[string]uint32 // outside steps, in this run

	deferred    []statusCall // the last one of each key in the replay
	hasDeferred atomic.Bool

	earlier map[string]*earlierStatus // until this run stores another value
}

// earlierStatus is a value that an earlier run has stored.
type earlierStatus struct {
	api.StatusEntry
	isRepeated, isRepeatedInBranch bool // by this run
}

func (e *earlierStatus) hasValue(text []byte) bool {
	start, isCut := bytes.CutSuffix([]byte(e.Preview), []byte("…"))
	return bytes.Equal(e.Value, text) || isCut && bytes.HasPrefix(text, start)
}

func (s *statuses) load(saved []api.StatusEntry) {
	s.earlier = map[string]*earlierStatus{}
	for _, entry := range saved {
		if entry.Key == startKey {
			continue
		}
		s.earlier[entry.Key] = &earlierStatus{StatusEntry: entry}
		s.setVersion(entry.Key, entry.Version)
	}
}

// noteRepeat reports whether a call without the check only repeats an earlier
// run's. Goroutines then replay in any order, so the place cannot tell, and the
// number of calls does. A run that never sets the stored value has taken
// another path, and replaces it.
func (s *statuses) noteRepeat(c statusCall) bool {
	e := s.earlier[c.key]
	if e == nil || c.version > e.Version {
		return false
	}
	if e.hasValue(c.text) {
		e.isRepeated = true
		e.isRepeatedInBranch = e.isRepeatedInBranch || c.inBranch
	}
	if c.inBranch {
		return c.version < e.Version || e.isRepeated
	}
	return e.isRepeatedInBranch
}

// isNews reports whether a call without the check has a value that no earlier
// run has set, such as the number of the attempt, and is not behind the stored
// one.
func (s *statuses) isNews(c statusCall) bool {
	e := s.earlier[c.key]
	if e == nil || e.Version == 0 || e.hasValue(c.text) {
		return false
	}
	if e.Version%2 == 1 { // a step has set it, which this run may have skipped
		return false
	}
	return c.version > e.Version || c.version == e.Version && !e.isRepeated
}

func (s *statuses) setVersion(key string, version uint32) {
	if s.versions == nil {
		s.versions = map[string]uint32{}
	}
	s.versions[key] = version
}

// statusCall is one call of SetStatus.
type statusCall struct {
	key  string
	text []byte
	// version is what a worker of 0.6.0 would send, which counts the calls. One
	// inside a step takes the place between two of the others.
	version  uint32
	asked    int // so many saved calls came before it
	inBranch bool
}

// SetStatus stores value as up to 64 KiB of JSON, which Job.Status reads or
// awaits. A later call overwrites it. While a run replays, only a key without a
// value gets one. It may be called inside a step. Its failure ends the run.
func SetStatus(ctx context.Context, key string, value any) error {
	r := runOf(ctx)
	if r == nil {
		return errNoJob(key)
	}
	text, err := encodeAny(r.strictness, fmt.Sprintf("status %q", key), value)
	if err := cmp.Or(err, wire.CheckStepName([]byte(key)), checkSize(text, wire.MaxStepValue)); err != nil {
		return r.endWith(r.misfit(client.Reject(fmt.Errorf("the status %q cannot be saved: %w", key, err))))
	}
	if r.isDry {
		return nil
	}

	s := &r.status
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil {
		s.calls = map[string]uint32{}
	}
	s.deferred = slices.DeleteFunc(s.deferred, func(earlier statusCall) bool { return earlier.key == key })
	if ctx.Value(stepKey{}) != nil {
		// A running step may finish, even if the one beside it has ended the
		// run.
		return r.storeStatus(ctx, statusCall{key: key, text: text, version: 2*s.calls[key] + 1})
	}
	s.calls[key]++
	c := statusCall{key, text, 2 * s.calls[key], r.replay.Asked(), replay.InBranch()}
	if !r.isChecked && s.noteRepeat(c) {
		return nil
	}
	if r.replay.IsOpen() {
		if err := r.saveDecisions(ctx); err != nil {
			return err
		}
		return r.storeStatus(ctx, c)
	}
	s.deferred = append(s.deferred, c)
	s.hasDeferred.Store(true)
	if r.replay.IsOpen() { // since the look above, so nobody else may find it
		return r.storeDeferred(ctx)
	}
	return r.endWith(nil)
}

// warnOfChangedStatus is called at the wait for a signal at which the last run
// stopped. Its sender may have approved the stored status.
func (r *run) warnOfChangedStatus(wait string) {
	r.status.mu.Lock()
	defer r.status.mu.Unlock()
	for _, c := range r.status.deferred {
		if e := r.status.earlier[c.key]; e != nil && e.Version == c.version && !e.hasValue(c.text) && !c.inBranch {
			r.warn(fmt.Sprintf("the replay of status %q", c.key), fmt.Errorf("its value differs from the one that was shown during the wait %q, "+
				"so the signal may approve something else: compute the value in a step, and use Ask", wait))
		}
	}
}

// storeDeferredStatus stores what the replay has set and no earlier run has. It
// does nothing before the end of the replay, unless it is forced.
func (r *run) storeDeferredStatus(ctx context.Context, isForced bool) error {
	if !r.status.hasDeferred.Load() || !isForced && !r.replay.IsOpen() {
		return nil
	}
	r.status.mu.Lock()
	defer r.status.mu.Unlock()
	return r.storeDeferred(ctx)
}

// storeDeferred is called with status.mu.
func (r *run) storeDeferred(ctx context.Context) error {
	deferred, isOver := r.status.deferred, !r.replay.IsReplaying()
	r.status.deferred = nil
	defer r.status.hasDeferred.Store(false)
	for _, c := range deferred {
		stored, hasValue := r.status.versions[c.key]
		// No saved call after it shows that an earlier run has come so far. But
		// a run that has missed its place may be at an earlier point, and with
		// branches that call may be a sibling's. There the number of calls
		// tells. An equal one is stored again, because a run that has repeated
		// an earlier call after its replay has kept the stored number.
		isLast := isOver && c.asked == r.replay.Asked()
		isNew := isLast && (!r.hasMissedPlace() || c.version >= stored) || r.replay.HasBranches() && c.version >= stored
		isNew = isNew || !r.isChecked && r.status.isNews(c)
		if hasValue && !isNew {
			continue
		}
		err := r.endWith(nil)
		if isOver {
			err = r.saveDecisions(ctx)
		}
		if err == nil {
			err = r.storeStatus(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// storeStatus is called with status.mu. The broker keeps its value only if that
// has a higher version, so this one replaces it.
func (r *run) storeStatus(ctx context.Context, c statusCall) error {
	version := max(c.version, r.status.versions[c.key])
	r.status.setVersion(c.key, version)
	if e := r.status.earlier[c.key]; e != nil && !e.hasValue(c.text) {
		delete(r.status.earlier, c.key)
	}
	if _, err := r.send(ctx, request{Action: wire.WorkflowStatus, Name: c.key, Value: c.text, Version: version}); err != nil {
		return r.endWith(err)
	}
	return nil
}
