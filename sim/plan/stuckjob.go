package plan

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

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
	producer := g.beginStuck(r)
	for i := range 3 {
		at := latestEarly + p.End*clock.Duration(i)/8
		g.add(r, at, "publish", producer, num("n", 4), num("delay", p.End))
		g.add(r, at+50*clock.Millisecond, "publish", producer, num("n", r.Range(30, 80)), num("size", 1500))
	}
	g.passStuck(r)
}

// scatteredJobsPermille of the plans have such messages in every segment.
const scatteredJobsPermille = 80

// scatteredJobs delays single messages among small ones, some for good and some
// for a while. So segments get holes, and later more of them.
func (g *generator) scatteredJobs() {
	r := g.rand.Fork("scattered jobs")
	if !r.Bool(scatteredJobsPermille) {
		return
	}
	p := g.plan
	producer := g.beginStuck(r)
	p.setKnob("checkpoint_every", pick(r, 200*millisecond, second))
	if p.Knob("max_delayed") < 10 { // one after the other, the delays would outlast the run
		p.setKnob("max_delayed", 10)
	}
	for i := range 20 {
		at := latestEarly + p.End*clock.Duration(i)/40
		g.add(r, at, "publish", producer, num("n", r.Range(1, 2)), num("delay", p.End/clock.Duration(r.Range(1, 3))))
		g.add(r, at+20*clock.Millisecond, "publish", producer, num("n", r.Range(5, 25)), num("size", 100))
	}
	g.passStuck(r)
	if r.Bool(300) { // longer than the pause between two rounds of retention
		p.setKnob("retention_grace", 3*second)
	}
}

// beginStuck sets small segments and a rule of retention, and starts a consumer
// and a producer. It returns the latter.
func (g *generator) beginStuck(r *prng.Rand) (producer Arg) {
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
	producer = num("client", g.addClient(r, 0, "producer", topic))
	g.addClient(r, 0, "consumer", topic, group)
	return producer
}

// passStuck starts a new group late, and perhaps resets the first one.
func (g *generator) passStuck(r *prng.Rand) {
	p, topic, group := g.plan, num("topic", 0), num("group", groups+4)
	late := func() clock.Duration { return p.End/2 + g.anytime(r)/2 }
	g.addClient(r, late(), "consumer", topic, num("group", groups+5))
	if r.Bool(500) {
		g.add(r, late(), "reset_group", topic, group, word("to", resetWords, "earliest"), num("crash_clients", 1), forMillis(r, 200, 500))
	}
}

// replacedPermille of the plans with queues have replacedBacklog.
const replacedPermille = 80

// replacedQueueNumber is that of no other queue.
const replacedQueueNumber = 15

// replacedBacklog replaces many jobs among a few others, long before a worker
// comes. So retention makes gaps ahead of the cursor.
func (g *queueGenerator) replacedBacklog(r *prng.Rand) {
	queue, client := num("queue", replacedQueueNumber), g.application(r)
	g.plan.setKnob("segment_bytes", 4<<10)
	g.add(r, 0, "queue", queue)
	g.add(r, 0, "jobs", client, queue, num("n", 5), num("gap", 400*millisecond))
	g.add(r, early(r), "jobs", client, queue, num("n", 100), num("names", 3), num("replace", 1000), num("gap", 10*millisecond))
	g.add(r, g.plan.End*3/4, "work", client, queue)
}
