// Package diskwatch detects a disk that is slow or hangs.
package diskwatch

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/replica"
)

// hungTimeouts is how many disk timeouts without progress make a disk hung.
const hungTimeouts = 10

// Watch times every request of the node to its disk, and names a disk that
// is slow or hangs (cluster.md, "Slow disks").
type Watch struct {
	timeout clock.Duration
	queues  [disk.LaneCount]diskQueue

	syncFrom clock.Instant  // when the writes for the journal's next sync began
	syncTook clock.Duration // the last one, with the writes before it
	slowRun  SlowRun

	logged inspect.DiskState // as the log has it
	log    host.Throttle
}

// diskQueue is the state of one disk.Lane.
type diskQueue struct {
	open    int           // requests
	movedAt clock.Instant // when it completed one last, or was idle
}

// New returns a Watch. timeout is how long an op may wait for the disk.
func New(timeout clock.Duration) *Watch { return &Watch{timeout: timeout} }

// Submit takes the requests of a turn.
func (w *Watch) Submit(now clock.Instant, requests []disk.Request) {
	for i := range requests {
		queue := &w.queues[requests[i].Lane]
		if queue.open == 0 {
			queue.movedAt = now
			if requests[i].Lane == disk.LaneJournal {
				w.syncFrom = now
			}
		}
		queue.open++
	}
}

// Complete takes the completion of a request.
func (w *Watch) Complete(now clock.Instant, c *disk.Completion) {
	queue := &w.queues[c.Lane]
	queue.open--
	queue.movedAt = now
	if c.Lane != disk.LaneJournal || c.Kind != disk.KindSync {
		return
	}
	w.syncTook = now.Sub(w.syncFrom)
	w.syncFrom = now
	w.slowRun.Add(now, w.IsSlow(w.syncTook))
}

// IsSlow reports whether a sync that took so long is slow.
func (w *Watch) IsSlow(took clock.Duration) bool { return took >= w.timeout/replica.SlowShare }

// stillSince returns the earliest time since which a queue has had requests and
// completed none, or Never.
func (w *Watch) stillSince() clock.Instant {
	since := clock.Never
	for _, queue := range w.queues {
		if queue.open > 0 {
			since = min(since, queue.movedAt)
		}
	}
	return since
}

// Info returns the state of the disk, without its reason.
func (w *Watch) Info(now clock.Instant) inspect.DiskInfo {
	info := inspect.DiskInfo{SyncTook: w.syncTook, Waited: now.Sub(min(now, w.stillSince()))}
	switch {
	case info.Waited >= hungTimeouts*w.timeout:
		info.State = inspect.DiskHung
	case info.Waited >= w.timeout, w.slowRun.IsSlow(now):
		info.State = inspect.DiskSlow
	}
	return info
}

// Describe returns Info with its reason.
func (w *Watch) Describe(now clock.Instant) inspect.DiskInfo {
	info := w.Info(now)
	switch {
	case info.State == inspect.DiskHung:
		info.Reason = fmt.Sprintf("the disk hangs: a request has waited for %d s; check the device", info.Waited/clock.Second)
	case info.Waited >= w.timeout:
		info.Reason = fmt.Sprintf("the disk is slow: a request has waited for %d s", info.Waited/clock.Second)
	case info.State == inspect.DiskSlow:
		info.Reason = fmt.Sprintf("the disk is slow: a sync takes %d ms", info.SyncTook.Millis())
	}
	return info
}

// Report logs a change of the state. If that changes often, the log follows
// with a delay.
func (w *Watch) Report(n host.Logger) {
	now := n.Now()
	switch state := w.Info(now).State; {
	case state == w.logged:
	case state == inspect.DiskHung:
		w.logged = state
		n.Coverage().Reach("node.disk_hung")
		n.Logf(host.Error, "%s", w.Describe(now).Reason)
	case state == inspect.DiskWell:
		w.logged = state
		w.log.Ended(now)
		n.Logf(host.Info, "the disk is no longer slow")
	case w.log.Due(now):
		w.logged = state
		n.Logf(host.Warn, "%s", w.Describe(now).Reason)
	}
}

// Deadline returns when the state changes if no request completes.
func (w *Watch) Deadline(now clock.Instant) clock.Instant {
	since := w.stillSince()
	if since == clock.Never {
		return clock.Never
	}
	for _, limit := range [...]clock.Duration{w.timeout, hungTimeouts * w.timeout} {
		if at := since.Add(limit); at > now {
			return at
		}
	}
	return clock.Never
}
