package plan

import "github.com/mortarmq/mortarmq/sim/prng"

// cycleTopics leaves the broker few topic ids, and uses them up many times.
func (g *generator) cycleTopics(r *prng.Rand) {
	if !r.Bool(150) {
		return
	}
	g.plan.setKnob("topic_ids", pick(r, 1, 1, 12))
	g.add(r, g.anytime(r)/2, "cycle_topics", forMillis(r, 2000, 6000), num("size", pick(r, 100, 3000, 20_000)))
}
