package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// workflowsPermille of the plans that come to the newest format version have
// workflows. That is about a quarter of all.
const workflowsPermille = 320

var (
	workflowSteps   = []string{"any", "save", "wait", "signal", "set"}
	workflowChanges = []string{"signal", "cancel", "retry", "skip_failed", "redrive", "purge_dead", "purge", "reset", "delete"}

	workflowQueue = Param{Name: "queue", Unit: Index, Max: 1, What: "which of the two queues of workflows"}
)

var workflowKinds = []*Kind{
	{Name: "workflow_worker", About: Load,
		What: "A client starts that runs workflows. It also repeats requests, abandons jobs and uses stale receipts.",
		Args: []Param{id,
			permille("odd", "requests at which it does so"),
			permille("fail", "runs that fail at their end")}},
	{Name: "workflows", About: Load,
		What: "Jobs are published that save steps, wait, take signals and have children. They have two queues of their own.",
		Args: []Param{workflowQueue,
			{Name: "n", Unit: Count, Min: 1, Max: 1000, Default: 1, What: "how many"},
			{Name: "first", Unit: Word, Words: workflowSteps, What: "the kind of their first step; the others are random"},
			{Name: "depth", Unit: Count, Max: 4, Default: 1, What: "levels of children below them, at most"},
			{Name: "children", Unit: Count, Max: 2000, Default: 3, What: "in each of their own sets"}}},
	{Name: "change_workflows", About: Operator,
		What: "Workflows are signalled, cancelled or retried, or their queue is redriven, purged, reset or deleted.",
		Args: []Param{workflowQueue,
			{Name: "do", Unit: Word, Words: workflowChanges, What: "what happens"},
			{Name: "n", Unit: Count, Min: 1, Max: 1000, Default: 1, What: "how often"}}},
}

// addWorkflows adds workflows to a plan that is complete, with their workers
// and their operator. It has randomness of its own.
func addWorkflows(p *Plan) *Plan {
	r := prng.New(p.Seed).Fork("workflows")
	staysPinned := p.Knob("format_version") != 0 && !slices.Contains(p.Shape(), "upgrade")
	if !r.Bool(workflowsPermille) || staysPinned {
		return p
	}
	g := generator{plan: p, rand: r, kinds: kinds, nextClient: p.firstFreeClient()}
	for range 1 + r.Intn(2) {
		id := g.addClient(r, early(r), "workflow_worker", num("odd", pick(r, 0, 50, 200)), num("fail", pick(r, 0, 100, 300)))
		for range r.Intn(3) {
			g.add(r, g.anytime(r), [...]string{"client_crash", "client_stall"}[r.Intn(2)], num("client", id), forMillis(r, 10, 3000))
		}
	}
	starts := make([]clock.Duration, 3+r.Intn(4))
	for i := range starts {
		starts[i] = g.peak(r)
		g.add(r, starts[i], "workflows", num("queue", r.Intn(2)), num("n", pick(r, 1, 2, 5)), num("depth", pick(r, 1, 2)), num("children", pick(r, 1, 3, 6)))
	}
	for range 4 + r.Intn(16) {
		change, times := r.Weighted(8, 5, 4, 2, 2, 1, 1, 1, 1), int64(1)
		if workflowChanges[change] == "signal" {
			times = pick(r, 1, 4, 12)
		}
		// Most workflows end within seconds, so a random time would miss them.
		at := starts[r.Intn(len(starts))] + clock.Duration(r.Range(0, pick(r, 50, 500, 4000)*millisecond))
		g.add(r, min(at, p.End-1), "change_workflows", num("queue", r.Intn(2)), num("do", change), num("n", times))
	}
	p.sort()
	return p
}
