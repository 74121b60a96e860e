package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/sim/prng"
)

// varietyPermille of the plans without an opening have the knob variety.
const varietyPermille = 550

// DrawWithoutVariety returns the plan of Draw or DrawCluster without the knob
// variety and the load that comes with it.
//
// Deprecated: Use Draw or DrawCluster. Any release may draw another plan for a
// seed, so keep the text of a plan that you rely on.
func DrawWithoutVariety(seed uint64, cluster bool) *Plan {
	if cluster {
		return drawCluster(seed)
	}
	return drawSingle(seed)
}

// addVariety varies a plan that is complete. It has randomness of its own.
func addVariety(p *Plan) *Plan {
	r := prng.New(p.Seed).Fork("variety")
	if !r.Bool(varietyPermille) || hasOpening(p.Seed) {
		return p
	}
	p.setKnob("variety", 1)
	if p.staysPinned() {
		return p
	}

	g := generator{plan: p, rand: r, kinds: kinds, nextClient: p.firstFreeClient()}
	switch shape := p.Shape(); {
	case slices.Contains(shape, "entity_client"): // see entitiesPermille
	case slices.Contains(shape, "workflows") || r.Bool(650):
		g.addImprovised(r)
	default:
		g.addEntityClient(r)
	}
	if p.Knob("history") == 0 && r.Bool(400) {
		p.setKnob("history", 1000*hour)
	}
	if p.Knob("erase_within") == 0 && p.hasRetentionRule() && r.Bool(500) {
		p = withErasure(p, r)
	}
	g.addRareMeetings(r)
	p.sort()
	return p
}

// rareMeetingsPermille of the plans with variety get addRareMeetings.
const rareMeetingsPermille = 600

// addRareMeetings lets logs meet expiries, and an operator meet workflows in
// short-lived states.
func (g *generator) addRareMeetings(r *prng.Rand) {
	if !r.Bool(rareMeetingsPermille) {
		return
	}
	for i := range len(g.plan.Events) {
		switch e := &g.plan.Events[i]; {
		case (e.Kind.Name == "application" || e.Kind.Name == "caller") && g.plan.Knob("history") != 0:
			e.Args = append(e.Args, num("early_logs", 1))
		case e.Kind.Name == "workflow_worker":
			e.Args = append(e.Args, num("outruns_cancel", 1))
		case e.Kind.Name == "workflows" && e.On("improvises"):
			g.add(r, e.At, "change_workflows", word("do", workflowChanges, "untried"), num("n", 500), num("gap", 7*millisecond))
		}
	}
}

// addImprovised adds workflows that make random requests, and an operator who
// keeps interfering with them.
func (g *generator) addImprovised(r *prng.Rand) {
	g.addClient(r, early(r), "workflow_worker")
	for range 2 {
		at, queue := g.anytime(r)/2, num("queue", r.Intn(2))
		g.add(r, at, "workflows", queue, num("n", 4), num("depth", pick(r, 1, 1, 2)), num("improvises", 1))
		g.add(r, at, "change_workflows", queue, word("do", workflowChanges, "any"), num("n", 60), num("gap", pick(r, 20, 60)*millisecond))
	}
}
