package actor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// actor is a process outside the node, mostly a client.
type actor interface {
	// due is the instant at which the actor wants a turn, Never if it does not.
	due() clock.Instant
	// turn lets the actor read what has arrived and do what is due.
	turn()
	// assign adds what an event asks for to the actor's work.
	assign(e *plan.Event)
	// crash ends the process. It starts again after the span.
	crash(after clock.Duration)
	// leaveGroup makes the actor leave its consumer group in good order and
	// join again after the span.
	leaveGroup(span clock.Duration)
	// stall keeps the actor from reading and acting until then.
	stall(until clock.Instant)
	// quiesce ends the fault phase: the actor finishes its work and starts
	// nothing new.
	quiesce()
	// unfinished describes what the actor still waits for, "" for nothing.
	unfinished() string
	// disconnect closes the actor's connections in good order, for good.
	disconnect()
	// group is the consumer group that the actor is a member of, "" without
	// one.
	group() string
	// host is the actor's computer in the simulated network.
	host() *simnet.Host
}

// absentClient does nothing. It fills the slots of Actors.clients for which the
// plan has no client. An actor embeds it for the methods that it does not need.
type absentClient struct{}

func (absentClient) due() clock.Instant        { return clock.Never }
func (absentClient) turn()                     {}
func (absentClient) assign(*plan.Event)        {}
func (absentClient) crash(clock.Duration)      {}
func (absentClient) leaveGroup(clock.Duration) {}
func (absentClient) stall(clock.Instant)       {}
func (absentClient) quiesce()                  {}
func (absentClient) unfinished() string        { return "" }
func (absentClient) disconnect()               {}
func (absentClient) group() string             { return "" }
func (absentClient) host() *simnet.Host        { return nil }

// GroupOf returns the name of the group that an event is about.
func GroupOf(e *plan.Event) string {
	name := groupName(e.Int("topic"), e.Int("group"))
	if e.On("twin") {
		name += "-dlq"
	}
	return name
}

func groupName(topic, group int64) string { return fmt.Sprintf("g%d-%d", group, topic) }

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

	workflowOperator workflowOperator
	workflows        workflowWatch
	entities         entityOperator
	quotas           quotas
	refusals         refusalWatch

	ops            int       // that any node has applied
	lastEntry      op.Number // that has the last of them
	hostileCount   int
	discardCount   int
	replaceCount   int
	cyclerCount    int
	hasOlderWorker bool
	hangOver       bool // no handler hangs any more
}

// actorKnobs caches the knobs that actors read for every message. Looking them
// up by name would be too slow.
type actorKnobs struct {
	lease          clock.Duration
	randomPermille int // permille
	inFlight       int64
	variety        bool
	swarm          uint64
}

// New returns an empty set of actors. It creates the users file, so call it
// before the nodes start.
func New(s *stage.Stage, outside World, leases Leases, delays Delays, faults Faults) *Actors {
	w, p := &Actors{Stage: s, World: outside, leases: leases, delays: delays, faults: faults}, s.Plan
	w.knobs = actorKnobs{lease: p.Span("lease"), randomPermille: int(p.Knob("whims")), inFlight: p.Knob("in_flight"), variety: p.Knob("variety") != 0}
	w.knobs.swarm = uint64(p.Knob("swarm"))
	w.operator.w = w
	w.queries.w = w
	w.keeper.w = w
	w.timekeeper.w = w
	w.lookups.w = w
	w.workflowOperator = workflowOperator{w: w, workers: map[string]*workflowWorker{}, tried: map[situation]int{}}
	w.workflows = newWorkflowWatch(w)
	w.entities.entityWatch = newEntityWatch(w)
	w.publishes = publishWatch{w: w, index: map[uint64]int{}}
	w.handlers = handlerWatch{w: w, byJob: map[checker.Job][]*run{}}
	w.headers = newHeaderWatch(w)
	w.quotas = quotas{w: w, reachedAt: map[quotaLevel]clock.Instant{}}
	w.refusals = refusalWatch{w: w, inLog: map[loggedRefusal]bool{}, runs: map[op.DeliveryID]*runRequests{}}
	w.beginUsers()
	return w
}

// Start starts the client that declares the plan's topics.
func (w *Actors) Start(nodes []Node, seed uint64) {
	w.nodes = nodes
	w.admin = newAdmin(w, seed)
	w.others = append(w.others, w.admin)
}

// ModelledQueues replaces Start in a run without nodes. It returns the queues
// that the models expect: those of the plan, or else those of workflows.
func (w *Actors) ModelledQueues() (queues []*op.Configuration) {
	if len(w.Queues) == 0 && w.Plan.Knob("entities") != 0 {
		w.entities.ready = true
		return []*op.Configuration{queueOfEntities(entityQueue), queueOfEntities(hookQueue)}
	}
	if len(w.Queues) == 0 {
		w.workflowOperator.ready = true
		second := workflowQueue(1)
		second.ByKey = w.Plan.Seed%4 == 0 // seldom, because it then takes no children
		return []*op.Configuration{workflowQueue(0), second}
	}
	for _, q := range w.Queues {
		queues = append(queues, configurationOf(q))
	}
	return queues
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
	w.workflowOperator.takeAnswer(a)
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
	w.quotas.lift()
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
	return cmp.Or(w.operator.unfinished(), w.keeper.unfinished(), w.timekeeper.unfinished(), w.workflowOperator.unfinished())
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

// groupReaders says who reads a group of a queue.
type groupReaders struct {
	queue     *stage.Queue
	name      string // "" for the default group
	shared    bool
	hasCaller bool
	// onlyPoisonFails is set while all are mortal workers that never fail a
	// job.
	onlyPoisonFails bool
	clients         []int // of these workers
}

// addReader notes the consumer, worker or caller of an event.
func (w *Actors) addReader(e *plan.Event, group string) {
	if q := w.QueueOf(e); q != nil {
		w.addReaderOf(q, e, group)
	}
}

// addReaderOf is addReader for any of the queues that an event names.
func (w *Actors) addReaderOf(q *stage.Queue, e *plan.Event, group string) {
	g := w.readersOf(q.Name, group)
	if g == nil {
		g = &groupReaders{queue: q, name: group, shared: e.Kind.Name != "consume", onlyPoisonFails: true}
		w.readers = append(w.readers, g)
	}
	g.hasCaller = g.hasCaller || e.Kind.Name == "caller" || e.Kind.Name == "receive"
	g.onlyPoisonFails = g.onlyPoisonFails && e.Kind.Name == "work" && e.On("mortal") && e.Int("retry")+e.Int("reject") == 0
	if g.onlyPoisonFails {
		g.clients = append(g.clients, int(e.Int("client")))
	}
}

func (w *Actors) readersOf(topic, group string) *groupReaders {
	if i := slices.IndexFunc(w.readers, func(g *groupReaders) bool { return g.queue.Name == topic && g.name == group }); i >= 0 {
		return w.readers[i]
	}
	return nil
}

// Reads reports whether a client reads a group of a queue, which has the name
// that it has inside the broker.
func (w *Actors) Reads(topic, group string) bool {
	if wire.IsDefaultGroup(group) {
		group = ""
	}
	return w.readersOf(topic, group) != nil
}

// ifAckMetDamage waives a check if a node has named damage, and has rejected an
// ack with INTERNAL. Damaged results cost a healthy job its attempts (jobs.md).
func (w *Actors) ifAckMetDamage() waiver.Reason {
	isRejected := func(c checker.ReceiptCall) bool { return c.Kind == checker.ReceiptAck && c.Code == wire.CodeInternal }
	return waiver.When(w.faults.IfDamage() != "" && slices.ContainsFunc(w.Rec.Jobs.Calls, isRejected), "an ack was rejected because of damage")
}

// SharedGroups describes the shared groups that clients read.
func (w *Actors) SharedGroups() (groups []checker.JobGroup) {
	for _, g := range w.readers {
		if q := g.queue; g.shared {
			attempts := w.fewestAttempts(q)
			wasCutOff := func(l *life) bool { return slices.Contains(g.clients, l.client) && w.wasCutOff(l, 0, w.Now) }
			// With one attempt, a job dies of the first death of its worker.
			onlyPoisonDies := g.onlyPoisonFails && attempts != 1 &&
				!w.Waived(checker.PropertyInnocent, "only poison dies", waiver.When(slices.ContainsFunc(w.lives, wasCutOff), "a worker was cut off"),
					w.ifAckMetDamage())
			groups = append(groups, checker.JobGroup{Topic: q.Name, Name: g.name, ByKey: q.On("by_key"),
				Attempts: uint16(attempts), OnlyPoisonDies: onlyPoisonDies,
				KeepsRuns: q.FirstVersion >= feature.JobLookups, LimitsRunning: q.HadRunningLimit, WasReset: q.WasReset[g.name]})
		}
	}
	return groups
}

// fewestAttempts returns the lowest limit of a queue and of the jobs that were
// sent to it, or 0 if none has one. The model checks each job's own.
func (w *Actors) fewestAttempts(q *stage.Queue) int64 {
	fewest := q.Int("attempts")
	for _, e := range w.Rec.Jobs.Enqueues {
		if own := w.Jobs[e.Payload].Options.Attempts; e.Topic == q.Name && own > 0 && (fewest == 0 || own < fewest) {
			fewest = own
		}
	}
	return fewest
}

// CheckApplications judges what applications have seen, at the end of the run.
func (w *Actors) CheckApplications() {
	w.publishes.check()
	w.handlers.check()
}
