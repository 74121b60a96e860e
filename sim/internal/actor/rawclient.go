package actor

import (
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/queue"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// rawClient is a process that speaks the protocol without a client library. It
// checks every answer against its request. What it asks for is up to its role.
//
// The life of a connection: dial, CONNECT, then requests of the role, until the
// broker or the client closes it. The client then dials again. The process
// crashes and starts again, too.
type rawClient struct {
	w         *Actors
	id        int
	rand      *prng.Rand
	net       *simnet.Host
	spec      *plan.Event // that started it
	groupName string
	role      rawRole

	alive        bool // the process runs
	life         uint64
	disconnected bool // for good
	nextAt       clock.Instant
	stalledUntil clock.Instant

	// The connection.
	phase      rawPhase
	conn       net.ConnID // 0 without one
	dials      uint64
	flags      uint16 // client_flags of CONNECT
	reader     wire.FrameReader
	sendBuf    []byte
	unanswered queue.FIFO[rawRequest]
	progressAt clock.Instant // the last answer, or the first request after it
	member     rawMember

	backOffUntil clock.Instant // as the broker asked
	epoch        uint64        // the highest leader epoch that it was told

	events []net.Event // memory that turns reuse
}

type rawPhase uint8

const (
	rawClosed rawPhase = iota
	rawDialing
	rawConnecting
	rawOpen
)

// rawRole decides what a raw client does with its connection.
type rawRole interface {
	// assign adds what an event asks for.
	assign(r *rawClient, e *plan.Event)
	// act sends the requests that can be sent now. The connection is open.
	act(r *rawClient)
	// nextAct returns when act should run again if nothing arrives before. soon
	// is a random instant in the near future.
	nextAct(r *rawClient, soon clock.Instant) clock.Instant
	// onJoined runs when the client has become a member of its group.
	onJoined(r *rawClient)
	// onMsg runs for each delivery.
	onMsg(r *rawClient, d *rawDelivery)
	// onRevoked runs when a partition was revoked. The client confirms that or
	// not.
	onRevoked(r *rawClient, partition uint16, confirmed bool)
	// onAnswer runs for each answer. result is that of an OK.
	onAnswer(r *rawClient, q *rawRequest, result []byte, code wire.Code)
	// onClosed runs when the connection is gone.
	onClosed()
	// onCrash runs when the process dies.
	onCrash()
	// onStart runs when the process has started again. It may remember what it
	// has published, or not.
	onStart(remembers bool)
	// quiesce runs at the end of the fault phase.
	quiesce(r *rawClient)
	// unfinished describes what the role still waits for, "" for nothing.
	unfinished(r *rawClient) string
}

func newRawClient(w *Actors, id int, e *plan.Event) actor {
	r := &rawClient{w: w, id: id, rand: prng.New(e.Seed), net: w.Net.Host(fmt.Sprintf("client%d", id)), spec: e, groupName: GroupOf(e), alive: true, nextAt: w.Now}
	switch e.Kind.Name {
	case "member":
		r.role = &scriptRole{}
	case "worker":
		r.role = &workerRole{}
	default:
		r.role = &randomRole{}
	}
	_, worker := r.role.(*workerRole)
	w.Rec.AddConsumer(r.group(), worker, worker)
	return r
}

func (r *rawClient) host() *simnet.Host { return r.net }
func (r *rawClient) group() string      { return r.groupName }

// scripted reports whether the client does what the plan's steps say, and
// nothing else.
func (r *rawClient) scripted() bool {
	_, ok := r.role.(*scriptRole)
	return ok
}

// random reports whether the client has the random role.
func (r *rawClient) random() bool {
	_, ok := r.role.(*randomRole)
	return ok
}

func (r *rawClient) due() clock.Instant {
	if !r.alive {
		return clock.Never
	}
	at := r.nextAt
	if r.net.Pending() {
		at = min(at, r.w.Now)
	}
	return max(at, r.stalledUntil)
}

func (r *rawClient) turn() {
	r.events = r.net.Poll(r.events[:0], 64<<10)
	for i := range r.events {
		r.onEvent(&r.events[i])
		if r.w.Stopped {
			return
		}
	}
	if r.nextAt <= r.w.Now {
		r.nextAt = r.w.Now.Add(clock.Duration(r.rand.Range(int64(100*clock.Microsecond), int64(3*clock.Millisecond))))
		r.act()
	}
	r.flush()
	r.nextAt = r.role.nextAct(r, r.nextAt)
}

// act goes on with the connection, or lets the role act.
func (r *rawClient) act() {
	switch r.phase {
	case rawClosed:
		r.dial()
	case rawDialing, rawConnecting:
		if r.w.Now > r.progressAt.Add(5*clock.Second) {
			r.abort()
		}
	case rawOpen:
		if r.unanswered.Len() > 0 && r.w.Now > r.progressAt.Add(20*clock.Second) {
			r.abort()
			return
		}
		r.role.act(r)
	}
}

func (r *rawClient) dial() {
	if !r.w.Ready || r.disconnected {
		return
	}
	r.dials++
	r.conn, r.phase, r.progressAt = net.ConnID(r.life<<32|r.dials), rawDialing, r.w.Now
	addr := r.w.drawAddr(r.rand)
	if r.dialedForLookup() {
		addr = r.w.nodes[r.rand.Intn(len(r.w.nodes))].Addr()
	}
	r.net.Submit([]net.Request{{Kind: net.RequestDial, Conn: r.conn, Addr: addr}})
}

func (r *rawClient) abort() {
	r.net.Submit([]net.Request{{Kind: net.RequestAbort, Conn: r.conn}})
	r.onClosed()
}

func (r *rawClient) onEvent(e *net.Event) {
	if e.Conn != r.conn || r.conn == 0 {
		return
	}
	switch e.Kind {
	case net.EventOpened:
		r.phase = rawConnecting
		m := wire.Connect{ProtocolVersion: wire.Version, ClientFlags: r.drawFlags(), Token: r.w.clientToken()}
		r.sendBuf = m.Append(r.sendBuf)
		r.expectAnswer(rawRequest{op: wire.OpConnect, index: -1})
	case net.EventBytes:
		r.reader.Feed(e.Data)
		for r.conn == e.Conn {
			f, ok, err := r.reader.Next()
			if err != nil {
				r.w.Fail(PropertyProtocol, "raw client %d was sent bytes that are not a frame: %v", r.id, err)
				return
			}
			if !ok {
				break
			}
			r.onFrame(f)
			if !r.random() {
				r.nextAt = r.w.Now
			}
		}
	case net.EventClosed:
		r.onClosed()
	}
}

// onClosed runs when the connection is gone. The outcome of unanswered requests
// stays unknown.
func (r *rawClient) onClosed() {
	r.conn, r.phase = 0, rawClosed
	r.reader = wire.FrameReader{}
	r.unanswered.Keep(0)
	r.member = rawMember{}
	r.role.onClosed()
	r.nextAt = r.w.Now.Add(clock.Duration(r.rand.Range(int64(clock.Millisecond), int64(100*clock.Millisecond))))
}

// expectAnswer adds the request whose frame was appended to sendBuf.
func (r *rawClient) expectAnswer(q rawRequest) {
	if r.unanswered.Len() == 0 {
		r.progressAt = r.w.Now
	}
	r.w.Rec.Requests++
	r.unanswered.Push(q)
}

func (r *rawClient) flush() {
	if len(r.sendBuf) == 0 {
		return
	}
	if r.conn != 0 {
		r.w.Record("raw send", uint64(r.id), uint64(r.conn), stage.Sum(r.sendBuf))
		r.net.Submit([]net.Request{{Kind: net.RequestSend, Conn: r.conn, Data: r.sendBuf}})
	}
	r.sendBuf = r.sendBuf[:0]
}

func (r *rawClient) assign(e *plan.Event) { r.role.assign(r, e) }

func (r *rawClient) crash(after clock.Duration) {
	if !r.alive {
		return
	}
	r.w.Record("raw crash", uint64(r.id))
	r.alive, r.stalledUntil = false, 0
	r.role.onCrash()
	r.onClosed()
	r.net.Crash(simnet.Kill)
	r.w.After(after, func() {
		if r.disconnected {
			return
		}
		r.alive = true
		r.life++
		r.net.Restart()
		r.nextAt = r.w.Now
		r.role.onStart(!r.rand.Bool(500))
	})
}

func (r *rawClient) stall(until clock.Instant) { r.stalledUntil = until }

func (r *rawClient) quiesce() {
	r.stalledUntil = 0
	r.nextAt = r.w.Now
	r.role.quiesce(r)
}

func (r *rawClient) unfinished() string {
	if !r.alive {
		return fmt.Sprintf("raw client %d is down", r.id)
	}
	return r.role.unfinished(r)
}

func (r *rawClient) disconnect() {
	r.disconnected = true
	if r.conn != 0 {
		r.net.Submit([]net.Request{{Kind: net.RequestClose, Conn: r.conn}})
		r.conn, r.phase = 0, rawClosed
	}
	r.alive = false
}

// topicID returns the id of the client's topic.
func (r *rawClient) topicID() uint16 {
	return r.w.TopicIDs[r.spec.Int("topic")] + uint16(r.spec.Int("twin"))
}
