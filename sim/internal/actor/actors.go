package actor

import (
	"cmp"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// Actors holds all actors of a run, and is their only access to the rest of it.
type Actors struct {
	*stage.Stage
	World
	leases Leases
	delays Delays
	faults Faults
	nodes  []Node
	knobs  actorKnobs

	clients  []actor // by the ids that the plan gives them
	others   []actor // the admin client, and those that the plan does not number
	admin    *admin
	guests   []*guest
	operator operator
	queries  adminQueries
	headers  headerWatch

	// The plan's queues.
	keeper      keeper
	timekeeper  timekeeper
	lookups     jobLookups
	readers     []*groupReaders
	lives       []*life // of all applications
	publishes   publishWatch
	handlers    handlerWatch
	lastReceipt wire.Receipt // that any caller has got

	hostileCount int
	discardCount int
	replaceCount int
	cyclerCount  int
	hangOver     bool // no handler hangs any more
}

// actorKnobs caches the knobs that actors read for every message. Looking them
// up by name would be too slow.
type actorKnobs struct {
	lease              clock.Duration
	randomPermille     int // permille
	attempts, inFlight int64
}

// New returns an empty set of actors. It creates the users file, so call it
// before the nodes start.
func New(s *stage.Stage, outside World, leases Leases, delays Delays, faults Faults) *Actors {
	w, p := &Actors{Stage: s, World: outside, leases: leases, delays: delays, faults: faults}, s.Plan
	w.knobs = actorKnobs{lease: p.Span("lease"), randomPermille: int(p.Knob("whims")), attempts: p.Knob("attempts"), inFlight: p.Knob("in_flight")}
	w.operator.w = w
	w.queries.w = w
	w.keeper.w = w
	w.timekeeper.w = w
	w.lookups.w = w
	w.publishes = publishWatch{w: w, index: map[uint64]int{}}
	w.handlers = handlerWatch{w: w, byJob: map[checker.Job][]*run{}}
	w.headers = newHeaderWatch(w)
	w.beginUsers()
	return w
}

// Start starts the client that declares the plan's topics.
func (w *Actors) Start(nodes []Node, seed uint64) {
	w.nodes = nodes
	w.admin = newAdmin(w, seed)
	w.others = append(w.others, w.admin)
}

// all returns the actors in the order of their turns.
func (w *Actors) all() [2][]actor { return [2][]actor{w.clients, w.others} }

// Due is the next instant at which an actor wants a turn.
func (w *Actors) Due() clock.Instant {
	at := clock.Never
	for _, list := range w.all() {
		for _, a := range list {
			at = min(at, a.due())
		}
	}
	return at
}

// Advance gives each actor the turn that is due.
func (w *Actors) Advance() {
	for _, list := range w.all() {
		for _, a := range list {
			if !w.Stopped && a.due() <= w.Now {
				a.turn()
			}
		}
	}
}

// Add gives turns to a process that is not a client.
func (w *Actors) Add(due func() clock.Instant, turn func()) {
	w.others = append(w.others, process{dueAt: due, takeTurn: turn})
}

// process is an actor that only takes turns.
type process struct {
	absentClient
	dueAt    func() clock.Instant
	takeTurn func()
}

func (p process) due() clock.Instant { return p.dueAt() }
func (p process) turn()              { p.takeTurn() }

// HostOf returns the host of the client that an event names, nil without one.
func (w *Actors) HostOf(e *plan.Event) *simnet.Host {
	if a := w.client(e); a != nil {
		return a.host()
	}
	return nil
}

// Hosts returns the hosts that HostOf can return.
func (w *Actors) Hosts() (hosts []*simnet.Host) {
	for _, a := range w.clients {
		if h := a.host(); h != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// TakeAnswer gives an answer of a node's admin side to the actor that waits for
// it, if any.
func (w *Actors) TakeAnswer(a *inspect.Answer) {
	w.operator.takeAnswer(a)
	w.queries.takeAnswer(a)
	w.keeper.takeAnswer(a)
	w.lookups.takeAnswer(a)
	w.timekeeper.takeAnswer(a)
}

// CheckRecord compares a record of a final log with what the actors have sent.
func (w *Actors) CheckRecord(p checker.Partition, r *format.Record) {
	w.headers.checkRecord(contentKey{p, uint64(r.Sequence), stage.Identity(r.Key, r.Value)}, r)
}

// Quiesce tells the clients to finish their work.
func (w *Actors) Quiesce() {
	for _, a := range w.clients {
		a.quiesce()
	}
	w.keeper.quiesce()
}

// Unfinished describes what an actor still waits for, "" for nothing.
func (w *Actors) Unfinished() string {
	for _, list := range w.all() {
		for _, a := range list {
			if s := a.unfinished(); s != "" {
				return s
			}
		}
	}
	return cmp.Or(w.operator.unfinished(), w.keeper.unfinished(), w.timekeeper.unfinished())
}

// Disconnect lets every actor leave.
func (w *Actors) Disconnect() {
	for _, list := range w.all() {
		for _, a := range list {
			a.disconnect()
		}
	}
}

// addrs returns where clients reach the nodes.
func (w *Actors) addrs() (addrs []string) {
	for _, n := range w.nodes {
		addrs = append(addrs, n.Addr())
	}
	return addrs
}

// drawAddr draws the node that a client without a library dials: mostly the
// leader.
func (w *Actors) drawAddr(r *prng.Rand) string {
	if w.clustered() && r.Bool(300) {
		return w.nodes[r.Intn(len(w.nodes))].Addr()
	}
	return w.Leader().Addr()
}

// clustered reports whether the plan has three nodes.
func (w *Actors) clustered() bool { return len(w.nodes) > 1 }
