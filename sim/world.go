package sim

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/queue"
	"github.com/mortarmq/mortarmq/sim/simnet"
)

// Options control what a run reports. They do not change what happens in it.
type Options struct {
	// Trace receives a line for every effect, when set.
	Trace func(line string)
	// Observer watches the run, when set.
	Observer Observer
	// KeepHashes keeps the rolling hash after every effect, for Result.Hashes.
	KeepHashes bool
	// Panics lets a panic of the broker or of a client through, with its stack,
	// instead of reporting it as a broken property.
	Panics bool

	// beforeEffect sees each effect on a disk while a countdown runs.
	beforeEffect func(*simNode, *disk.Request)
}

// world is one run: the nodes, their clients, the network between them, and
// virtual time.
type world struct {
	plan     *plan.Plan
	knobs    knobs
	options  Options
	rand     *prng.Rand
	now      clock.Instant
	timers   queue.Timed[func()]
	hash     rollingHash
	rec      recorder
	judge    judge
	coverage *fault.Coverage
	model    faultModel
	excuses  map[checkName]*CheckCount
	leases   leaseWatch
	settings settingsModel
	headers  headerWatch
	replicas replicaWatch
	slow     slowWatch
	rot      segmentRot
	retained *retentionWatch // nil without retention
	promises promiseWatch
	delays   delays
	fastest  fastestClock
	wallMax  clock.WallMillis // the latest that a node has read
	users    users
	backups  backups
	audit    audit

	net          *simnet.World
	nodes        []*simNode // one or three
	leader       *simNode   // the one that has served the highest epoch, or the first
	clusterID    [16]byte
	lastQuery    uint64
	onAnswer     func(*inspect.Answer) // of the queries that read the final logs
	clients      []actor               // by the ids that the plan gives them
	others       []actor               // the admin client, and those that the plan does not number
	admin        *admin
	operator     operator
	queries      adminQueries
	hostileCount int
	discardCount int
	replaceCount int

	ready         bool        // the plan's topics are declared
	quiesced      bool        // the fault phase is over
	hangOver      bool        // no handler hangs any more
	largeMessages bool        // a node has read a PUB above smallFrameMax
	stopped       bool        // the run has ended
	faultCount    int         // faults that happened
	lasting       map[any]int // faults that have not ended, see endAfter

	beforeEnding map[string]uint64 // the coverage before the last stop of the nodes
}

func newWorld(p *plan.Plan, o Options) *world {
	w := &world{plan: p, knobs: knobsOf(p), options: o, rand: prng.New(prng.Mix(p.Seed, 0x776f726c64)), coverage: fault.NewCoverage(), now: 1}
	w.hash.keep, w.lasting = o.KeepHashes, map[any]int{}
	w.excuses = map[checkName]*CheckCount{}
	w.rec.poisons, w.rec.exposed = map[uint64]bool{}, map[string]bool{}
	w.judge.w, w.model.w, w.operator.w, w.queries.w = w, w, w, w
	w.net = simnet.New(simnet.Options{Seed: w.rand.SubSeed("net"), Observe: w.netObserver(), Tapper: o.Observer,
		Link: simnet.Link{DelayMin: p.Span("link_delay_min"), DelayMax: p.Span("link_delay_max")}})
	w.headers = newHeaderWatch(w)
	w.leases, w.replicas = newLeaseWatch(w), newReplicaWatch(w)
	w.promises = promiseWatch{w: w, epochs: map[op.Epoch]*watchedEpoch{}}
	w.delays, w.slow = newDelays(p), newSlowWatch(w)
	w.retained = newRetentionWatch(w)
	w.users.begin(p)
	w.audit = audit{w: w, on: p.Knob("audit") != 0, open: map[uint64]question{}}
	w.settings = settingsModel{w: w, lastSent: map[groupMessage]sentMessage{}}
	w.startNodes()
	w.admin = newAdmin(w)
	w.others = append(w.others, w.admin)
	for i := range p.Events {
		e := &p.Events[i]
		w.at(clock.Instant(e.At)+1, func() { w.inject(e) })
	}
	w.at(clock.Instant(p.End), w.quiesce)
	return w
}

// at calls f at an instant.
func (w *world) at(at clock.Instant, f func()) { w.timers.Push(at, f) }

// after calls f when the span has passed.
func (w *world) after(d clock.Duration, f func()) { w.at(w.now.Add(d), f) }

// record adds an effect to the hash, and to the trace.
func (w *world) record(kind string, words ...uint64) { w.recordOf("", kind, words...) }

// recordOf is record for a kind whose name has two parts. It does not allocate.
func (w *world) recordOf(source, kind string, words ...uint64) {
	w.hash.add(sumText(source)<<1^sumText(kind), uint64(w.now), words)
	if w.options.Trace != nil {
		w.options.Trace(fmt.Sprintf("%d %s %s%s %x", w.hash.effects, formatInstant(w.now), source, kind, slices.Clone(words)))
	}
}

// trace adds a line to the trace that is not an effect.
func (w *world) trace(format string, args ...any) {
	w.showNote(format, args...)
	if w.options.Trace != nil {
		w.options.Trace(fmt.Sprintf("  %s %s", formatInstant(w.now), fmt.Sprintf(format, args...)))
	}
}

// formatInstant writes an instant in seconds.
func formatInstant(t clock.Instant) string {
	return fmt.Sprintf("%d.%09ds", int64(t)/1_000_000_000, int64(t)%1_000_000_000)
}

func (w *world) onNetEffect(e simnet.Effect) {
	w.recordOf("net ", e.What, uint64(e.Conn), uint64(e.Bytes), sumText(e.From)<<1^sumText(e.To))
}

// nextDue is the next instant at which anything is due.
func (w *world) nextDue() clock.Instant {
	at := min(w.timers.Due(), w.net.NextDeadline())
	for _, n := range w.nodes {
		at = min(at, n.due())
	}
	for _, list := range [2][]actor{w.clients, w.others} {
		for _, a := range list {
			at = min(at, a.due())
		}
	}
	return at
}

// step moves time to the next instant at which anything is due, and does what
// is due then: timers first, then the network, the nodes and the actors. It
// reports false when nothing is due up to the instant end.
func (w *world) step(end clock.Instant) bool {
	at := w.nextDue()
	if at == clock.Never || at > end {
		return false
	}
	w.now = max(w.now, at)
	for !w.stopped && w.timers.Due() <= w.now {
		w.timers.Pop()()
	}
	w.net.Advance(w.now)
	for _, n := range w.nodes {
		n.advance()
	}
	for _, list := range [2][]actor{w.clients, w.others} {
		for _, a := range list {
			if !w.stopped && a.due() <= w.now {
				a.turn()
			}
		}
	}
	return true
}

// runUntil steps until done reports true or the instant end is reached. It
// returns what done reported last, and false when the run has ended.
func (w *world) runUntil(end clock.Instant, done func() bool) bool {
	for !w.stopped {
		if done() {
			return true
		}
		if !w.step(end) {
			w.now = max(w.now, end)
			return done()
		}
	}
	return false
}

// client returns the client that an event names, nil if it has not started.
func (w *world) client(e *plan.Event) actor {
	if id := e.Int("client"); id < int64(len(w.clients)) {
		return w.clients[id]
	}
	return nil
}

// quiesce ends the fault phase: it heals the network and the nodes' machines,
// and tells the clients to finish their work.
func (w *world) quiesce() {
	w.quiesced = true
	w.record("quiesce")
	w.net.HealAll()
	for _, a := range w.clients {
		w.resetLink(a.host())
	}
	for _, n := range w.nodes {
		w.resetLink(n.net)
		n.clearFaults()
		n.widenWindows()
	}
	for _, a := range w.clients {
		a.quiesce()
	}
}

// fail ends the run: a property broke.
func (w *world) fail(property, format string, args ...any) {
	w.judge.fail(property, fmt.Sprintf(format, args...))
}

// note reports a broken property in the end, behind all other findings. The run
// goes on, and so shows what else sees the same mistake.
func (w *world) note(property, format string, args ...any) {
	if len(w.judge.noted) == 0 {
		what := fmt.Sprintf(format, args...)
		w.trace("FINDING %s: %s", property, what)
		w.judge.noted = append(w.judge.noted, checker.Finding{Property: property, At: checker.Time(w.now), What: what})
	}
}
