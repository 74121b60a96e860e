package plan

import "github.com/mortarmq/mortarmq/sim/prng"

// entitiesPermille of the plans without other workflows have entities. The two
// stay apart, because each checks that the broker frees all workflows.
const entitiesPermille = 140

var entityKind = &Kind{Name: "entity_client", About: Load,
	What: "A client starts that joins, signals and restarts named workflows, and runs their hooks. An operator cancels and retries them.",
	Args: []Param{id,
		permille("fail", "requests in place of which a run fails"),
		{Name: "hook_queue_after", Unit: Time, Max: 60_000 * millisecond, What: "when the queue of some hooks is made, if this is the first such client"}}}

// addEntities adds entities to a plan that is complete.
func addEntities(p *Plan, r *prng.Rand) *Plan {
	if !r.Bool(entitiesPermille) {
		return p
	}
	g := generator{plan: p, rand: r, kinds: kinds, nextClient: p.firstFreeClient()}
	for range 1 + r.Intn(2) {
		g.addEntityClient(r)
	}
	p.sort()
	return p
}

func (g *generator) addEntityClient(r *prng.Rand) {
	id := g.addClient(r, early(r), "entity_client", num("fail", pick(r, 10, 50, 150)), num("hook_queue_after", pick(r, 0, 3000, 20_000)*millisecond))
	for range r.Intn(3) {
		g.add(r, g.anytime(r), [...]string{"client_crash", "client_stall"}[r.Intn(2)], num("client", id), forMillis(r, 10, 3000))
	}
}
