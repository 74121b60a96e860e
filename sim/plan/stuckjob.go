package plan

import "github.com/mortarmq/mortarmq/clock"

// stuckJobPermille of the plans have messages that stay unsettled for long.
const stuckJobPermille = 80

// stuckJob delays a few messages while many segments of others are settled. So
// retention makes gaps. Later a new group, and a group that is reset, run into
// these gaps.
func (g *generator) stuckJob() {
	r := g.rand.Fork("stuck job")
	if !r.Bool(stuckJobPermille) {
		return
	}
	p := g.plan
	p.setKnob("segment_bytes", 4<<10)
	switch r.Intn(4) {
	case 0:
		p.setKnob("retention_age", 200*millisecond)
	case 1:
		p.setKnob("retention_bytes", 2<<10)
	default:
		p.setKnob("retention_settled", 1)
		p.setKnob("retention_grace", pick(r, 0, 0, 1500*millisecond))
	}

	topic, group := num("topic", 0), num("group", groups+4)
	producer := num("client", g.addClient(r, 0, "producer", topic))
	g.addClient(r, 0, "consumer", topic, group)
	for i := range 3 {
		at := latestEarly + p.End*clock.Duration(i)/8
		g.add(r, at, "publish", producer, num("n", 4), num("delay", p.End))
		g.add(r, at+50*clock.Millisecond, "publish", producer, num("n", r.Range(30, 80)), num("size", 1500))
	}
	late := func() clock.Duration { return p.End/2 + g.anytime(r)/2 }
	g.addClient(r, late(), "consumer", topic, num("group", groups+5))
	if r.Bool(500) {
		g.add(r, late(), "reset_group", topic, group, word("to", resetWords, "earliest"), num("crash_clients", 1), forMillis(r, 200, 500))
	}
}
