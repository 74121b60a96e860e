package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// erasurePermille of the plans erase removed content every few seconds.
const erasurePermille = 650

// shrinksWithin leaves time for the pin of an abandoned backup to end.
const shrinksWithin = 50 * clock.Second

// addErasure lets erasures run among the faults. If the plan has delays and a
// rule of retention, one more message holds its segment until the disks were
// searched.
func addErasure(p *Plan) *Plan {
	r := prng.New(p.Seed).Fork("erasure")
	if !r.Bool(erasurePermille) {
		return p
	}
	p.setKnob("erase_within", pick(r, 2*second, 8*second, 8*second))
	g := generator{plan: p, kinds: kinds}
	if !p.hasRetentionRule() { // something must be removed
		g.add(r, g.anytime(r)/2, "set", num("topic", 0), num("retention_settled", 1))
		p.sort()
	}
	i := slices.IndexFunc(p.Events, func(e Event) bool { return e.Kind.Name == "publish" && e.Int("delay") > 0 })
	if !p.hasRetentionRule() || p.Knob("checkpoint_every") > 5*second {
		return p
	}
	p.setKnob("shrinks_within", int64(shrinksWithin))
	if i >= 0 && p.Knob("max_delayed") >= 10 {
		g.add(r, p.Events[i].At, "publish", num("client", p.Events[i].Int("client")), num("delay", p.End+shrinksWithin+10*clock.Second))
		p.sort()
	}
	return p
}

func (p *Plan) hasRetentionRule() bool {
	return p.Knob("retention_settled")+p.Knob("retention_age")+p.Knob("retention_bytes") > 0
}
