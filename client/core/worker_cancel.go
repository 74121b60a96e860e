package core

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/wire"
)

// A worker that holds jobs polls the broker for those that are cancelled. One
// poll covers all of them and writes nothing to the log. The broker could not
// push the news instead: a new leader does not know which connection has a job.

// cancelPollInterval is the time between two polls of a worker.
const cancelPollInterval = 500 * clock.Millisecond

// cancelPoll is the state of a worker's polls.
type cancelPoll struct {
	due  clock.Instant // 0 while the worker holds no job, or a poll is unanswered
	sent bool          // a poll is unanswered
	from uint64        // the lowest delivery id of the next poll
}

// schedulePoll makes sure that a poll follows. It is called for each new job.
func (w *worker) schedulePoll() {
	if w.poll.due == 0 && !w.poll.sent {
		w.poll.due = w.now.Add(cancelPollInterval)
	}
}

// pollDeadline returns when sendPoll has something to do. Without a connection
// that has room, the event that brings one causes a turn.
func (w *worker) pollDeadline() clock.Instant {
	conn := w.shared.conn
	if w.poll.due == 0 || conn.phase != phaseOpen || !conn.hasRoom() || !conn.server.hasJobs() {
		return clock.Never
	}
	return w.poll.due
}

// sendPoll sends a poll, if one is due.
func (w *worker) sendPoll() {
	if w.now < w.pollDeadline() {
		return
	}
	var newest wire.Receipt
	lowest := ^uint64(0)
	for _, j := range w.jobs { // order-free: a minimum and a maximum
		if id := j.Receipt.DeliveryID; j.mayBeCancelled() && id >= w.poll.from {
			lowest = min(lowest, id)
			if id > newest.DeliveryID {
				newest = j.Receipt
			}
		}
	}
	continues := w.poll.from > 0
	w.poll = cancelPoll{}
	if newest.DeliveryID == 0 {
		if continues {
			w.schedulePoll()
		}
		return
	}
	m := newest.Poll(newest.DeliveryID)
	m.DeliveryID = lowest
	conn := w.shared.conn
	conn.buf = m.Append(conn.buf)
	conn.request(request{op: wire.OpAck, shared: true, poller: w})
	w.poll.sent = true
}

// pollEnded handles the end of a poll. cancelled is empty if it has failed.
func (w *worker) pollEnded(cancelled wire.PollResult) {
	w.poll = cancelPoll{due: w.now.Add(cancelPollInterval)}
	if len(cancelled) == 0 || w.ended {
		return
	}
	if len(cancelled) == wire.MaxPollResult {
		w.poll = cancelPoll{due: w.now, from: cancelled[len(cancelled)-1] + 1}
	}
	byDelivery := make(map[uint64]*heldJob, len(w.jobs))
	for _, j := range w.jobs { // order-free: into a map
		byDelivery[j.Receipt.DeliveryID] = j
	}
	for _, id := range cancelled {
		if j := byDelivery[id]; j != nil {
			j.cancel()
		}
	}
}

// mayBeCancelled reports whether news of a cancel would change something.
func (j *heldJob) mayBeCancelled() bool {
	return j.state == jobWaiting || j.state == jobRunning && !j.cancelled
}

// cancel gives a job back that has not begun, or tells its handler to stop. The
// lease is renewed until the handler returns, so the job still counts as
// running.
func (j *heldJob) cancel() {
	w := j.worker
	switch {
	case !j.mayBeCancelled():
	case j.state == jobWaiting:
		j.settle(&settlement{settle: SettleDrop})
	default:
		j.cancelled = true
		w.event(Event{Kind: EventJobCancelled, Handle: w.handle, Partition: j.Partition, Ref: j.DeliveryID})
	}
}
