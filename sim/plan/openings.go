package plan

import (
	"embed"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// openings are the scenarios with which a random plan may begin. Each has an
// order of events that chance hardly brings about. Its faults must be over at
// its end, and its load should go on for afterOpening.
//
//go:embed openings/*.txt
var openings embed.FS

// openingPermille of the plans begin with a scenario.
const openingPermille = 80

// afterOpening is for how long random faults follow the scenario.
const afterOpening = 6 * clock.Second

// hasOpening reports whether the plan of a seed begins with a scenario.
func hasOpening(seed uint64) bool {
	return prng.New(seed).Fork("has opening").Bool(openingPermille)
}

// drawOpening makes a plan that begins with a scenario. Its events get new
// seeds, and the knobs that it leaves open are random.
func drawOpening(seed uint64, nodes int64) *Plan {
	r := prng.New(seed).Fork("opening")
	p := pickOpening(r, nodes)
	own := p.Knobs
	p.Seed, p.Reach, p.Knobs = seed, nil, nil
	(&generator{plan: p, rand: r}).knobs()
	p.setKnob("nodes", nodes)
	for _, k := range own {
		p.setKnob(k.Name, k.Value)
	}

	g := generator{plan: &Plan{End: afterOpening, Knobs: p.Knobs, Topics: p.Topics}, rand: r, kinds: kinds}
	for i := range p.Events {
		e := &p.Events[i]
		e.Seed = r.Uint64()
		if e.Kind.startsClient() {
			g.targets = append(g.targets, int(e.Int("id")))
		}
	}
	g.faultsAfterOpening(r.Fork("faults"), nodes)
	for _, e := range g.plan.Events {
		e.At += p.End
		p.Events = append(p.Events, e)
	}
	p.End += afterOpening
	p.sort()
	return p
}

// pickOpening draws a scenario that needs no more nodes than given.
func pickOpening(r *prng.Rand, nodes int64) *Plan {
	files, _ := openings.ReadDir("openings") // go:embed has found it
	for {
		name := files[r.Intn(len(files))].Name()
		text, _ := openings.ReadFile("openings/" + name)
		p, err := Parse(string(text))
		if err != nil {
			panic("plan: " + name + ": " + err.Error())
		}
		if p.Knob("nodes") <= nodes {
			return p
		}
	}
}

// faultsAfterOpening draws faults of clients and nodes. None destroys data,
// because the scenario may have.
func (g *generator) faultsAfterOpening(r *prng.Rand, nodes int64) {
	(&queueGenerator{generator: *g}).clientFaults(r.Fork("clients"))
	if nodes > 1 {
		for at := between(r, 0, 2000); at < afterOpening; {
			at += g.election(prng.New(r.Uint64()), at, 0)
		}
		g.plan.Events = slices.DeleteFunc(g.plan.Events, func(e Event) bool { return e.At >= afterOpening })
		return
	}
	for range r.Intn(4) {
		g.add(r, g.anytime(r), []string{"kill", "power_loss", "stop"}[r.Intn(3)], downTime(r))
	}
}
