package actor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
)

// actor is a simulated process outside the broker's nodes, usually a client.
type actor interface {
	// due returns when the actor next needs to run, or clock.Never.
	due() clock.Instant
	// turn runs one iteration of the actor's event loop: it reads its input and
	// does the work that is due.
	turn()
	// assign adds the work that plan event e describes to the actor's work.
	assign(e *plan.Event)
	// crash kills the actor's process, and restarts it after the given delay.
	crash(after clock.Duration)
	// leaveGroup makes the actor leave its consumer group gracefully, and join
	// again after span.
	leaveGroup(span clock.Duration)
	// stall keeps the actor from reading and acting until the given instant.
	stall(until clock.Instant)
	// quiesce tells the actor that fault injection has ended. The actor
	// finishes its work and starts nothing new.
	quiesce()
	// unfinished describes what the actor is still waiting for. It returns ""
	// if the actor is done.
	unfinished() string
	// disconnect closes the actor's connections gracefully and permanently.
	disconnect()
	// group returns the name of the actor's consumer group, or "" if it has
	// none.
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

// GroupOf returns the name of the consumer group that the arguments of plan
// event e refer to.
func GroupOf(e *plan.Event) string {
	name := groupName(e.Int("topic"), e.Int("group"))
	if e.On("twin") {
		name += "-dlq"
	}
	return name
}

func groupName(topic, group int64) string { return fmt.Sprintf("g%d-%d", group, topic) }

// Actors contains all simulated clients and operators of a run. They reach the
// nodes and the rest of the simulator only through this type.
type Actors struct {
	*stage.Stage
	World
	leases Leases
	delays Delays
	faults Faults
	nodes  []Node
	knobs  actorKnobs

	clients  []actor // by the ids that the plan gives them
	others   []actor // the admin client, and actors that have no id in the plan
	admin    *admin
	guests   []*guest
	shop     *shop // nil unless the plan opens one
	operator logOperator
	queries  adminQueries
	headers  headerWatch

	// These fields operate and check the queues that the plan creates.
	queueOperator    queueOperator
	scheduleOperator scheduleOperator
	deployer         deployer
	lookups          jobLookups
	readers          []*groupReaders
	lives            []*life // one for each start of an application's process
	publishes        publishWatch
	handlers         handlerWatch
	lastReceipt      wire.Receipt // a recent receipt of any caller, used to forge other receipts

	workflowOperator workflowOperator
	workflows        workflowWatch
	entities         entityOperator
	quotas           quotas
	refusals         refusalWatch

	ops            int       // the number of ops applied so far, each counted once
	lastEntry      op.Number // the log entry that contains the last applied op
	hostileCount   int
	discardCount   int
	replaceCount   int
	cyclerCount    int
	hasOlderWorker bool
	hangOver       bool // set by EndHanging; from then on no handler hangs
}

// actorKnobs caches the knobs that actors read for every message. Looking them
// up by name would be too slow.
type actorKnobs struct {
	lease          clock.Duration
	randomPermille int // the knob whims: how often clients do something rare, in permille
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
	w.queueOperator.w = w
	w.scheduleOperator.w = w
	w.deployer.w = w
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

// Start records the run's nodes, and starts the admin client that declares the
// plan's topics.
func (w *Actors) Start(nodes []Node, seed uint64) {
	w.nodes = nodes
	w.admin = newAdmin(w, seed)
	w.others = append(w.others, w.admin)
}

// ModelledQueues is called instead of Start by the small simulator, which has
// no nodes. It returns the configurations of the queues to create: the plan's
// queues, or, if the plan has none, the queues for entities or workflows.
func (w *Actors) ModelledQueues() (queues []*op.Configuration) {
	if len(w.Queues) == 0 && w.Plan.Knob("entities") != 0 {
		w.entities.ready = true
		return []*op.Configuration{queueOfEntities(entityQueue), queueOfEntities(hookQueue)}
	}
	if len(w.Queues) == 0 {
		w.workflowOperator.ready = true
		second := workflowQueue(1)
		second.ByKey = w.Plan.Seed%4 == 0 // rare, because a queue ordered by key accepts no children
		return []*op.Configuration{workflowQueue(0), second}
	}
	for _, q := range w.Queues {
		queues = append(queues, configurationOf(q))
	}
	return queues
}

// all returns the actors in the order in which they run.
func (w *Actors) all() [2][]actor { return [2][]actor{w.clients, w.others} }

// Due returns the earliest instant at which any actor needs to run.
func (w *Actors) Due() clock.Instant {
	at := clock.Never
	for _, list := range w.all() {
		for _, a := range list {
			at = min(at, a.due())
		}
	}
	return at
}

// Advance runs each actor that is due at the current virtual time.
func (w *Actors) Advance() {
	for _, list := range w.all() {
		for _, a := range list {
			if !w.Stopped && a.due() <= w.Now {
				a.turn()
			}
		}
	}
}

// Add registers a process that is not a client. Advance calls turn whenever the
// instant that due returns has been reached.
func (w *Actors) Add(due func() clock.Instant, turn func()) {
	w.others = append(w.others, process{dueAt: due, takeTurn: turn})
}

// process adapts the two functions passed to Add to the actor interface.
type process struct {
	absentClient
	dueAt    func() clock.Instant
	takeTurn func()
}

func (p process) due() clock.Instant { return p.dueAt() }
func (p process) turn()              { p.takeTurn() }

// HostOf returns the host of the client that plan event e names, or nil if that
// client has not started.
func (w *Actors) HostOf(e *plan.Event) *simnet.Host {
	if a := w.client(e); a != nil {
		return a.host()
	}
	return nil
}

// Hosts returns the hosts of all started clients that have an id in the plan.
func (w *Actors) Hosts() (hosts []*simnet.Host) {
	for _, a := range w.clients {
		if h := a.host(); h != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// TakeAnswer passes a response of a node's admin API to the actor that is
// waiting for it, if any.
func (w *Actors) TakeAnswer(a *query.Reply) {
	w.operator.takeAnswer(a)
	w.queries.takeAnswer(a)
	w.queueOperator.takeAnswer(a)
	w.lookups.takeAnswer(a)
	w.scheduleOperator.takeAnswer(a)
	w.deployer.takeAnswer(a)
	w.workflowOperator.takeAnswer(a)
}

// CheckRecord checks the headers of record r against those that were published.
// r was read from partition p at the end of the run.
func (w *Actors) CheckRecord(p checker.Partition, r *format.Record) {
	w.headers.checkRecord(contentKey{p, uint64(r.Sequence), stage.Identity(r.Key, r.Value)}, r)
}

// Quiesce tells the clients to finish their work.
func (w *Actors) Quiesce() {
	for _, a := range w.clients {
		a.quiesce()
	}
	w.queueOperator.quiesce()
	w.quotas.lift()
}

// Unfinished describes what the first unfinished actor is waiting for. It
// returns "" if all actors are done.
func (w *Actors) Unfinished() string {
	for _, list := range w.all() {
		for _, a := range list {
			if s := a.unfinished(); s != "" {
				return s
			}
		}
	}
	return cmp.Or(w.operator.unfinished(), w.queueOperator.unfinished(), w.scheduleOperator.unfinished(), w.deployer.unfinished(), w.workflowOperator.unfinished())
}

// Disconnect permanently closes the connections of all actors.
func (w *Actors) Disconnect() {
	for _, list := range w.all() {
		for _, a := range list {
			a.disconnect()
		}
	}
}

// addrs returns the client address of each node.
func (w *Actors) addrs() (addrs []string) {
	for _, n := range w.nodes {
		addrs = append(addrs, n.Addr())
	}
	return addrs
}

// drawAddr picks the address that a client without the library dials. That is
// usually the leader's, and sometimes that of a random node.
func (w *Actors) drawAddr(r *prng.Rand) string {
	if w.clustered() && r.Bool(300) {
		return w.nodes[r.Intn(len(w.nodes))].Addr()
	}
	return w.Leader().Addr()
}

// clustered reports whether the run has more than one node.
func (w *Actors) clustered() bool { return len(w.nodes) > 1 }

// groupReaders describes the clients that read one group of a queue.
type groupReaders struct {
	queue     *stage.Queue
	name      string // "" for the default group
	shared    bool
	hasCaller bool
	// lacksRoom says that the broker has rightly refused to create the group.
	lacksRoom bool
	hasJoined bool // a consumer or a worker has been in it
	// onlyPoisonFails is true if every reader is a worker that crashes on
	// poison messages, and never retries or rejects a job.
	onlyPoisonFails bool
	clients         []int // the workers' client ids, while onlyPoisonFails is true
}

// neverJoined reports whether the group was kept out for the whole run, so that
// it need not have handled any job.
func (g *groupReaders) neverJoined() bool { return g.lacksRoom && !g.hasJoined }

// addReader records that plan event e starts a consumer, worker or caller that
// reads the given group of the event's queue.
func (w *Actors) addReader(e *plan.Event, group string) {
	if q := w.QueueOf(e); q != nil {
		w.addReaderOf(q, e, group)
	}
}

// addReaderOf is like addReader, but takes the queue explicitly, because one
// event can read several queues.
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

// Reads reports whether any client reads the given group of a queue. group is
// the name that the broker uses internally, so it is not "" for the default
// group.
func (w *Actors) Reads(topic, group string) bool {
	if wire.IsDefaultGroup(group) {
		group = ""
	}
	return w.readersOf(topic, group) != nil
}

// ifAckMetDamage waives a check if a node has reported damaged data, and an ack
// was rejected with INTERNAL. If the stored results are damaged, a healthy job
// can use up its attempts (jobs.md).
func (w *Actors) ifAckMetDamage() waiver.Reason {
	isRejected := func(c checker.ReceiptCall) bool { return c.Kind == checker.ReceiptAck && c.Code == wire.CodeInternal }
	return waiver.When(w.faults.IfDamage() != "" && slices.ContainsFunc(w.Rec.Jobs.Calls, isRejected), "an ack was rejected because of damage")
}

// SharedGroups describes, for package checker, each shared group that a client
// reads.
func (w *Actors) SharedGroups() (groups []checker.JobGroup) {
	for _, g := range w.readers {
		if q := g.queue; g.shared && !g.neverJoined() {
			attempts := w.fewestAttempts(q)
			wasCutOff := func(l *life) bool { return slices.Contains(g.clients, l.client) && w.wasCutOff(l, 0, w.Now) }
			// With only one attempt, any job becomes a dead letter when its
			// worker crashes, even if it is not poison.
			onlyPoisonDies := g.onlyPoisonFails && attempts != 1 &&
				!w.Waived(checker.PropertyInnocent, "only poison dies", waiver.When(slices.ContainsFunc(w.lives, wasCutOff), "a worker was cut off"),
					w.ifAckMetDamage())
			groups = append(groups, checker.JobGroup{Topic: q.Name, Name: g.name, ByKey: q.On("by_key"),
				Attempts: uint16(attempts), OnlyPoisonDies: onlyPoisonDies,
				LimitsRunning: q.HadRunningLimit, WasReset: q.WasReset[g.name]})
		}
	}
	return groups
}

// fewestAttempts returns the lowest attempt limit among queue q and the jobs
// that were published to it, or 0 if none has a limit. The queue model checks
// the exact limit of each job.
func (w *Actors) fewestAttempts(q *stage.Queue) int64 {
	fewest := q.Int("attempts")
	for _, e := range w.Rec.Jobs.Enqueues {
		if own := w.Jobs[e.Payload].Options.Attempts; e.Topic == q.Name && own > 0 && (fewest == 0 || own < fewest) {
			fewest = own
		}
	}
	return fewest
}

// CheckApplications runs the final checks of the publishes and handler runs of
// all applications. Call it at the end of the run.
func (w *Actors) CheckApplications() {
	w.publishes.check()
	w.handlers.check()
}
