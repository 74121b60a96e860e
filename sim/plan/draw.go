package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// poisonPermille of the plans have a topic whose messages may kill the client
// that handles them.
const poisonPermille = 160

// Draw makes the random plan of a seed for a single node.
func Draw(seed uint64) *Plan { return addVariety(drawSingle(seed)) }

func drawSingle(seed uint64) *Plan {
	if hasOpening(seed) {
		return drawOpening(seed, 1)
	}
	stretch := pick(prng.New(seed).Fork("stretch"), 1, 2, 3)
	alone := slices.DeleteFunc(slices.Clone(kinds), func(k *Kind) bool { return k.About == Cluster })
	return complete(draw(seed, stretch, alone))
}

// complete adds the parts that every kind of plan may have. Each part sees what
// the earlier ones have added.
func complete(p *Plan) *Plan {
	parts := []func(*Plan) *Plan{
		addQueues, addSchedules, addWorkflows, pinTo(6, 100), addHistory, addRestores, addHealing, addErasure, pinTo(7, 50), addCosts, pinTo(8, 50),
		pinTo(9, 50), pinTo(10, 50), addMaxStarted,
	}
	for _, add := range parts {
		p = add(p)
	}
	return p
}

// draw makes the random plan of a seed from some kinds of events. Their order
// does not matter. The fault phase lasts stretch times 4 to 16 s: in a short
// one faults overlap, and in a long one the broker gets work done between them.
func draw(seed uint64, stretch int64, kinds []*Kind) *Plan {
	g := generator{plan: &Plan{Seed: seed, Expect: ExpectHeld}, rand: prng.New(seed).Fork("plan"), kinds: kinds}
	g.poisoned = g.rand.Fork("poisoned").Bool(poisonPermille)
	g.plan.End = clock.Duration(g.rand.Fork("end").Range(4, 16)*stretch) * clock.Second
	g.knobs()
	g.retention()
	g.topics()
	kinds = slices.Clone(kinds)
	slices.SortFunc(kinds, func(a, b *Kind) int {
		// Clients first: other events name them.
		return cmp.Or(compareTrueFirst(a.startsClient(), b.startsClient()), cmp.Compare(a.Name, b.Name))
	})
	for _, k := range kinds {
		if k.draw != nil {
			k.draw(&g, g.rand.Fork("event "+k.Name))
		}
	}
	g.repeatOnMarks()
	g.corners(g.rand.Fork("corners"))
	g.longJobs(g.rand.Fork("long jobs"))
	g.stuckJob()
	g.scatteredJobs()
	g.plan.End += g.longer
	g.plan.sort()
	return g.plan
}

func compareTrueFirst(a, b bool) int { return bit(b) - bit(a) }

// generator makes one random plan.
type generator struct {
	plan  *Plan
	rand  *prng.Rand
	kinds []*Kind

	poisoned   bool           // the plan has poison messages, see startPoisoned
	longer     clock.Duration // added to the fault phase in the end
	topicCount int            // without the topic that has poison messages
	nextClient int
	producers  []int // ids, except that of the producer of poison messages
	rawClients []int
	targets    []int // ids of the clients that faults may be aimed at
}

// add adds an event. Its seed comes from r.
func (g *generator) add(r *prng.Rand, at clock.Duration, kind string, args ...Arg) {
	g.plan.Events = append(g.plan.Events, Event{At: at, Kind: kindNamed(g.kinds, kind), Args: args, Seed: r.Uint64()})
}

// addClient adds an event that starts a client, and returns the client's id.
func (g *generator) addClient(r *prng.Rand, at clock.Duration, kind string, args ...Arg) int {
	id := g.nextClient
	g.nextClient++
	g.add(r, at, kind, append([]Arg{num("id", id)}, args...)...)
	return id
}

// firstFreeClient returns an id above those of all clients of the plan.
func (p *Plan) firstFreeClient() (id int) {
	for i := range p.Events {
		if e := &p.Events[i]; e.Kind.startsClient() {
			id = max(id, int(e.Int("id"))+1)
		}
	}
	return id
}

// knobs draws the plan's knobs, each from randomness of its own.
func (g *generator) knobs() {
	for _, k := range knobs {
		if k.draw == nil {
			continue
		}
		if v, ok := k.draw(g.rand.Fork("knob " + k.Name)); ok {
			g.plan.Knobs = append(g.plan.Knobs, Arg{k.Name, v})
		}
	}
}

func (g *generator) topics() {
	r := g.rand.Fork("topics")
	for i := range 1 + r.Weighted(5, 3, 1) {
		g.plan.Topics = append(g.plan.Topics, Topic{fmt.Sprintf("t%d", i), int(pick(r, 1, 2, 4, 8))})
	}
	g.topicCount = len(g.plan.Topics)
}

// num makes an argument.
func num[T ~int | ~int64](name string, v T) Arg { return Arg{name, int64(v)} }

// word makes an argument that is one of the words.
func word(name string, words []string, w string) Arg { return num(name, slices.Index(words, w)) }

// pick draws one of the values.
func pick(r *prng.Rand, values ...int64) int64 { return values[r.Intn(len(values))] }

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}

// peaks is the number of instants at which bursts and faults meet. A burst
// takes milliseconds, so by chance a fault would mostly find the broker idle.
const peaks = 12

// peakAt returns the n-th of these instants, from 1 on.
func (g *generator) peakAt(n int) clock.Duration {
	return g.plan.End / (peaks + 1) * clock.Duration(n)
}

// peak draws one of them.
func (g *generator) peak(r *prng.Rand) clock.Duration { return g.peakAt(1 + r.Intn(peaks)) }

// anytime draws an instant of the fault phase, often just after a peak.
func (g *generator) anytime(r *prng.Rand) clock.Duration {
	if r.Bool(400) {
		return g.peak(r) + clock.Duration(r.Range(0, pick(r, 2, 10, 50)*millisecond))
	}
	return clock.Duration(r.Range(int64(50*clock.Millisecond), int64(g.plan.End)))
}

// latestEarly is the latest instant that early draws.
const latestEarly = 300 * clock.Millisecond

// early draws an instant at which most clients start.
func early(r *prng.Rand) clock.Duration { return clock.Duration(r.Range(0, int64(latestEarly))) }

// forMillis draws how long something lasts.
func forMillis(r *prng.Rand, low, high int64) Arg {
	return num("for", clock.Duration(r.Range(low, high))*clock.Millisecond)
}
