package shared

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/session/internal/conn"
	"github.com/mortarmq/mortarmq/wire"
)

// Receiver is the receives of one connection in one leader epoch.
type Receiver struct {
	// Joining is the request that waits for the op that makes its group.
	Joining Request
	// JoiningMulti takes its place for a receive on several queues. It is the
	// payload, which is executed again when the group exists.
	JoiningMulti []byte
	// OwnWorker is the name that stands for the connection, and LastWorker the
	// last one that its client has sent. The session sets them.
	OwnWorker, LastWorker string

	groups *Groups
	client Client
	conn   *conn.Conn

	all    container.List[receive]
	outbox container.List[receive]
	polls  int // of all, those that came without WAIT

	retryAt clock.Instant // when to try the outbox again, or clock.Never
	stalled bool          // the last try found no room in the output
	listed  bool          // the client is in Groups.toSend or Groups.reading
}

// receivesPerVisit is how many receives take as long to end as an entry takes
// to visit. That is the unit in which the work of a turn is counted.
const receivesPerVisit = 2

// NewReceiver returns a Receiver without receives.
func (gs *Groups) NewReceiver(client Client, c *conn.Conn) *Receiver {
	return &Receiver{groups: gs, client: client, conn: c, retryAt: clock.Never}
}

// Len returns how many receives have not ended, and how many of them came
// without WAIT.
func (rr *Receiver) Len() (all, polls int) { return rr.all.Len(), rr.polls }

// Accept lists a receive for the next dispatch of its group.
func (rr *Receiver) Accept(id op.GroupID, req *Request) { rr.accept(id, req) }

func (rr *Receiver) accept(id op.GroupID, req *Request) *receive {
	gs := rr.groups
	g := gs.ensure(id)
	// A client repeats a receive when it has given up on the earlier one, so
	// nobody reads what that would get.
	if earlier := g.byID[req.ID]; earlier != nil {
		earlier.replaced = true
		if earlier.state != receiveAssigned && earlier.state != receiveSending {
			gs.end(earlier, wire.CodeOK, "")
		}
	}
	if g.byID == nil {
		g.byID = map[op.ReceiveID]*receive{}
	}
	r := &receive{Request: *req, owner: rr, group: g, worker: gs.enlist(id, req)}
	r.settlesBefore = g.settles.proposed
	g.byID[r.ID] = r
	g.arrived.PushBack(&r.inState, r)
	rr.all.PushBack(&r.inOwner, r)
	if !r.Wait {
		rr.polls++
	}
	g.receives++
	gs.receives++
	gs.wake(g)
	return r
}

// Cancel ends the wait of a receive. Jobs that it has already got are still
// sent.
func (rr *Receiver) Cancel(group op.GroupID, id op.ReceiveID) {
	g := rr.groups.find(group)
	if g == nil {
		return
	}
	r := g.byID[id]
	if r == nil || r.owner != rr {
		return
	}
	if r.multi != nil {
		rr.groups.cancelMulti(r.multi)
		return
	}
	// One that has just arrived still gets what is ready. Otherwise a very
	// short wait would find less than no wait at all.
	r.canceled = true
	if r.state == receiveWaiting || r.state == receiveHeld || r.state == receiveBarred {
		rr.groups.end(r, wire.CodeOK, "")
	}
}

// Deadline returns when Retry is due, or clock.Never.
func (rr *Receiver) Deadline() clock.Instant { return rr.retryAt }

// Retry is called when the connection's output may have room again.
func (rr *Receiver) Retry() {
	rr.retryAt = clock.Never
	rr.sendLater()
}

// Abandon forgets the receives of a connection that has closed.
func (rr *Receiver) Abandon() {
	rr.countWalk()
	for rr.all.Len() > 0 {
		rr.groups.forget(rr.all.Front())
	}
}

// EndAll ends the receives of a connection that is about to close.
func (rr *Receiver) EndAll() {
	rr.countWalk()
	code, text := rr.groups.host.NotServing()
	for rr.all.Len() > 0 {
		rr.groups.end(rr.all.Front(), code, text)
	}
}

// EndEpoch tells the client that its receives have ended with their leader
// epoch. Groups.Reset has forgotten them. The Receiver must not be used again.
func (rr *Receiver) EndEpoch() {
	rr.countWalk()
	code, text := rr.groups.host.NotServing()
	var last *multi // its entries are neighbours, and get one end
	for r := rr.all.Front(); r != nil; r = r.inOwner.Next() {
		if r.multi == nil || r.multi != last {
			r.sendEnd(code, text)
		}
		last = r.multi
	}
}

// EndIf ends the receives whose topics are selected, with a refusal.
func (rr *Receiver) EndIf(selected func(op.TopicID) bool, code wire.Code, text string) {
	rr.countWalk()
	var ending []*receive
	for r := rr.all.Front(); r != nil; r = r.inOwner.Next() {
		if selected(r.Topic) {
			ending = append(ending, r)
		}
	}
	for _, r := range ending {
		if r.owner != nil { // else it has ended with another entry
			rr.groups.end(r, code, text)
		}
	}
}

// countWalk counts the work of visiting all receives.
func (rr *Receiver) countWalk() { rr.groups.work.Visit(rr.all.Len() / receivesPerVisit) }
