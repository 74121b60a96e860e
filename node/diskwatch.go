package node

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/replica"
)

const (
	// slowSyncs is how many slow syncs in a row make a disk slow.
	slowSyncs = 3
	// hungTimeouts is after how many disk timeouts a disk hangs.
	hungTimeouts = 10
)

// diskWatch times every request of the node to its disk, and names a disk that
// is slow or hangs (cluster.md, "Slow disks").
type diskWatch struct {
	timeout clock.Duration
	lanes   [disk.LaneCount]watchedLane

	syncFrom clock.Instant  // since when the journal's lane works for its next sync
	syncTook clock.Duration // the last one, with the writes before it
	slowRun  int            // slow syncs in a row

	logged inspect.DiskState // as the log has it
	log    waitLog
}

// watchedLane is one of the disk's queues.
type watchedLane struct {
	open    int           // requests
	movedAt clock.Instant // when it completed one last, or was idle
}

// submit takes the requests of a turn.
func (w *diskWatch) submit(now clock.Instant, requests []disk.Request) {
	for i := range requests {
		lane := &w.lanes[requests[i].Lane]
		if lane.open == 0 {
			lane.movedAt = now
			if requests[i].Lane == disk.LaneJournal {
				w.syncFrom = now
			}
		}
		lane.open++
	}
}

func (w *diskWatch) complete(now clock.Instant, c *disk.Completion) {
	lane := &w.lanes[c.Lane]
	lane.open--
	lane.movedAt = now
	if c.Lane != disk.LaneJournal || c.Kind != disk.KindSync {
		return
	}
	w.syncTook = now.Sub(w.syncFrom)
	w.syncFrom = now
	w.slowRun++
	if !w.isSlow(w.syncTook) {
		w.slowRun = 0
	}
}

func (w *diskWatch) isSlow(took clock.Duration) bool { return took >= w.timeout/replica.SlowShare }

// stillSince returns since when a queue with requests has completed none, or
// Never.
func (w *diskWatch) stillSince() clock.Instant {
	since := clock.Never
	for _, lane := range w.lanes {
		if lane.open > 0 {
			since = min(since, lane.movedAt)
		}
	}
	return since
}

func (w *diskWatch) info(now clock.Instant) inspect.DiskInfo {
	info := inspect.DiskInfo{SyncTook: w.syncTook, Waited: now.Sub(min(now, w.stillSince()))}
	switch {
	case info.Waited >= hungTimeouts*w.timeout:
		info.State = inspect.DiskHung
	case info.Waited >= w.timeout, w.slowRun >= slowSyncs:
		info.State = inspect.DiskSlow
	}
	return info
}

// describe returns info with its reason.
func (w *diskWatch) describe(now clock.Instant) inspect.DiskInfo {
	info := w.info(now)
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

// report logs a change of the state. If that changes often, the log follows
// with a delay.
func (w *diskWatch) report(n *Node) {
	now := n.now.Mono
	switch state := w.info(now).State; {
	case state == w.logged:
	case state == inspect.DiskHung:
		w.logged = state
		n.config.Coverage.Reach("node.disk_hung")
		n.logf(LevelError, "%s", w.describe(now).Reason)
	case state == inspect.DiskWell:
		w.logged = state
		w.log.ended(now)
		n.logf(LevelInfo, "the disk is no longer slow")
	case w.log.due(now):
		w.logged = state
		n.logf(LevelWarn, "%s", w.describe(now).Reason)
	}
}

// deadline returns when the state changes though nothing happened.
func (w *diskWatch) deadline(now clock.Instant) clock.Instant {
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
