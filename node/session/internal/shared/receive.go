package shared

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Request is what a client asks for with a receive.
type Request struct {
	Topic    op.TopicID
	Serial   uint64 // tells the topic from a later one with its id
	ID       op.ReceiveID
	Lease    uint32 // in ms, or wire.LeaseOfGroup
	MaxBytes uint32
	MaxMsgs  uint16 // for free slots
	Ahead    uint16 // so many more jobs would wait for a slot
	Wait     bool   // if no job is ready, it waits for one
	KeyRuns  bool   // it accepts several jobs of one key

	Worker     string  // "" if its caller has no name
	Version    string  // of the worker's code, or ""
	FirstTime  bool    // its MSGs say when each job was first delivered
	WorksAhead bool    // its MSGs say which jobs may wait for a slot
	Ability    Ability // of its worker
	Arrived    quorum.Mark
}

// receive is a Request from its acceptance to the NOTICE that ends it:
//
//	arrived -> waiting -> assigned -> sending -> ended
//	   |        |   ^        |
//	   |        v   +--------+ none of its steps had an effect
//	   |        held           while its connection takes no output
//	   |        barred         while its worker is on probation, and must pause
//	   +------> assigned       it repeats one that has deliveries
//
// An entry of a multi is parked between any of these, while it may take no job.
type receive struct {
	Request
	owner  *Receiver // nil once it has ended
	group  *group
	worker *worker

	inState       container.Link[receive] // in the list that its state names
	inOwner       container.Link[receive]
	inNonBlocking container.Link[receive]
	inWorker      container.Link[receive] // while it is barred

	state         receiveState
	canceled      bool // its client has ended the wait
	replaced      bool // a later receive has its id
	awaitedExpiry bool // it is non-blocking, and has waited once for leases that were expiring
	isCutShort    bool // its last dispatch has stopped before it ran out of jobs that the receive could take
	misses        int  // Deals that gave it nothing, and made dead letters

	multi       *multi // that it is an entry of, or nil
	index, rank uint8  // its place in the client's list, and in multi.entries
	isSearched  bool   // its group has no deliveries under its id
	isAnnounced bool

	settlesBefore uint64 // that its group had proposed when it arrived

	jobs  []assignedJob // by the dispatch under way, or not sent yet
	bytes int           // of jobs, while the dispatch plans
}

type receiveState uint8

const (
	receiveArrived  receiveState = iota // in group.arrived: it may be a repeat
	receiveWaiting                      // in group.waiting, or in group.busy
	receiveAssigned                     // in group.assigned: its Deal is in the log's queue
	receiveHeld                         // in Receiver.outbox, without jobs
	receiveSending                      // in Receiver.outbox
	receiveBarred                       // in group.barred
	receiveParked                       // in group.parked
)

// assignedJob is a delivery that a dispatch has planned for a receive.
type assignedJob struct {
	part     op.PartitionID
	seq      op.Sequence
	delivery op.DeliveryID
}

// clientID returns the id in the frames of the receive.
func (r *receive) clientID() uint64 {
	if r.multi != nil {
		return uint64(r.multi.id)
	}
	return uint64(r.ID)
}

func (r *receive) sendEnd(code wire.Code, text string) {
	r.owner.conn.SendReceiveEnd(&wire.ReceiveEnd{ID: r.clientID(), Code: code, Message: []byte(text)})
}

// isNonBlocking reports whether something must happen to a waiting receive if
// no job is ready: it ends, or passes its turn on.
func (r *receive) isNonBlocking() bool {
	if r.multi != nil {
		return r.multi.turn == int(r.rank)
	}
	return !r.Wait || r.canceled
}

func (r *receive) jobsMax() int { return int(r.MaxMsgs) + int(r.Ahead) }

// endText returns the text of the end of a receive that has got jobs. Only a
// receive with key runs is told that it was cut short, because the workers of
// released clients take any text for a pause or a limit.
func (r *receive) endText() string {
	if r.KeyRuns && r.isCutShort {
		return "more"
	}
	return ""
}

// hasRoomFor reports whether the receive may get one more job. The first one
// always fits. Otherwise a large one would stay in its queue for ever. A worker
// on probation gets no second one.
func (r *receive) hasRoomFor(size int) bool {
	return len(r.jobs) == 0 || len(r.jobs) < r.jobsMax() && r.bytes+size <= int(r.MaxBytes) && !r.worker.onProbation
}

// waitList returns the list of the state receiveWaiting.
func (r *receive) waitList() *container.List[receive] {
	if r.MaxMsgs == 0 {
		return &r.group.busy
	}
	return &r.group.waiting
}

// unlist takes the receive out of the list of its state.
func (r *receive) unlist() {
	switch r.state {
	case receiveArrived:
		r.group.arrived.Remove(&r.inState)
	case receiveWaiting:
		r.waitList().Remove(&r.inState)
		if r.inNonBlocking.Linked() {
			r.group.nonBlocking.Remove(&r.inNonBlocking)
		}
	case receiveAssigned:
		r.group.assigned.Remove(&r.inState)
		r.worker.assigned--
	case receiveBarred:
		r.owner.groups.workers.unlistBarred(r)
	case receiveParked:
		r.group.parked.Remove(&r.inState)
	case receiveHeld, receiveSending:
		r.owner.outbox.Remove(&r.inState)
	}
}

// moveTo gives the receive another state, as the last of that state's list.
func (r *receive) moveTo(state receiveState) {
	before := r.state
	r.unlist()
	r.state = state
	switch {
	case state == receiveWaiting && before == receiveAssigned:
		// It has got nothing after all, so it keeps its turn.
		r.waitList().PushFront(&r.inState, r)
	case state == receiveWaiting:
		r.waitList().PushBack(&r.inState, r)
	case state == receiveAssigned:
		r.group.assigned.PushBack(&r.inState, r)
		r.worker.assigned++
	case state == receiveBarred:
		r.owner.groups.workers.listBarred(r)
	case state == receiveParked:
		r.group.parked.PushBack(&r.inState, r)
	case state == receiveArrived:
		r.group.arrived.PushBack(&r.inState, r)
	default:
		r.owner.outbox.PushBack(&r.inState, r)
	}
	switch {
	case state != receiveWaiting || !r.isNonBlocking():
	case r.outlastsTurn():
		// It must not queue behind receives that await a round before they end.
		r.group.nonBlocking.PushFront(&r.inNonBlocking, r)
	default:
		r.group.nonBlocking.PushBack(&r.inNonBlocking, r)
	}
}
