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

// cancelPoll is the state of a worker's polls. Its alarm is not set while the
// worker holds no job, or a poll is unanswered.
type cancelPoll struct {
	alarm
	worker *worker
	sent   bool   // a poll is unanswered
	from   uint64 // the lowest delivery id of the next poll
}

// schedulePoll makes sure that a poll follows. It is called for each new job.
func (w *worker) schedulePoll() {
	if !w.poll.isSet() && !w.poll.sent {
		w.pollAt(w.now.Add(cancelPollInterval), 0)
	}
}

// pollAt plans the next poll, for the deliveries from an id on.
func (w *worker) pollAt(due clock.Instant, from uint64) {
	w.poll.sent, w.poll.from = false, from
	if !w.ended {
		w.shared.polls.set(&w.poll, due)
	}
}

// pollDeadline returns when the next poll can be sent. Without a connection
// that has room, the event that brings one causes a turn.
func (sh *shared) pollDeadline() clock.Instant {
	if conn := sh.conn; conn.phase != phaseOpen || !conn.hasRoom() || !conn.server.hasJobs() {
		return clock.Never
	}
	return sh.polls.deadline()
}

// sendPoll sends the poll that is due, if the worker has a job to ask about.
func (w *worker) sendPoll() {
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
	if newest.DeliveryID == 0 {
		if w.poll.from > 0 {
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
	w.pollAt(w.now.Add(cancelPollInterval), 0)
	if len(cancelled) == 0 || w.ended {
		return
	}
	if len(cancelled) == wire.MaxPollResult {
		w.pollAt(w.now, cancelled[len(cancelled)-1]+1)
	}
	w.wake()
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
