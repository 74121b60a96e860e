package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// workflowsPermille of the plans that come to the newest format version have
// workflows. That is about a quarter of all.
const workflowsPermille = 320

// deadTreesPermille of those have trees that die, and half of these have little
// room for workflows.
const deadTreesPermille = 350

// branchesPermille of those with workflows have some that fail and race.
const branchesPermille = 350

var (
	workflowSteps   = []string{"any", "save", "wait", "signal", "set"}
	workflowChanges = []string{
		"signal", "cancel", "retry", "skip_failed", "redrive", "purge_dead", "purge", "reset", "delete", "cancel_tree", "retry_tree", "from_step", "any",
		"untried", "proceed", "wake",
	}

	workflowQueue = Param{Name: "queue", Unit: Index, Max: 1, What: "which of the two queues of workflows"}
)

var workflowKinds = []*Kind{
	{Name: "workflow_worker", About: Load,
		What: "A client starts that runs workflows. It also repeats requests, abandons jobs and uses stale receipts.",
		Args: []Param{id,
			permille("odd", "requests at which it does so"),
			permille("fail", "runs that fail at their end"),
			permille("fail_step", "runs that are rejected in a step that is not saved"),
			permille("diverges", "runs that diverge; above 0 it checks its replays, and each restart changes its version"),
			flag("outruns_cancel", 0, "1: an improvised run mostly succeeds as soon as its job is cancelled"),
			flag("older", 0, "1: its receives do not say that it can replay all workflows")}},
	{Name: "workflows", About: Load,
		What: "Jobs are published that save steps, wait, take signals and have children. They have two queues of their own.",
		Args: []Param{workflowQueue,
			{Name: "n", Unit: Count, Min: 1, Max: 1000, Default: 1, What: "how many"},
			{Name: "first", Unit: Word, Words: workflowSteps, What: "the kind of their first step; the others are random"},
			{Name: "depth", Unit: Count, Max: 4, Default: 1, What: "levels of children below them, at most"},
			{Name: "children", Unit: Count, Max: 2000, Default: 3, What: "in each of their own sets"},
			flag("branches", 0, "1: they also catch failures, race, set signals aside and have a status"),
			flag("improvises", 0, "1: each run makes other random requests, also with a receipt that it has given back")}},
	{Name: "change_workflows", About: Operator,
		What: "Workflows are signalled, cancelled, retried, woken or let proceed, or their queue is redriven, purged, reset or deleted.",
		Args: []Param{workflowQueue,
			{Name: "do", Unit: Word, Words: workflowChanges, What: "what happens"},
			{Name: "n", Unit: Count, Min: 1, Max: 1000, Default: 1, What: "how often"},
			{Name: "gap", Unit: Time, Max: minute, What: "between two changes"}}},
	entityKind,
}

// addWorkflows adds workflows to a plan that is complete, with their workers
// and their operator. It has randomness of its own.
func addWorkflows(p *Plan) *Plan {
	r := prng.New(p.Seed).Fork("workflows")
	if p.staysPinned() {
		return p
	}
	if !r.Bool(workflowsPermille) {
		return addEntities(p, r)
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
	g.addDeadTrees(r)
	g.addBranches(r)
	p.sort()
	return p
}

// staysPinned reports whether the log never gets the newest format version.
func (p *Plan) staysPinned() bool {
	return p.Knob("format_version") != 0 && !slices.Contains(p.Shape(), "upgrade")
}

// addDeadTrees adds trees with many failures, and operators who cancel, retry
// and redrive them.
func (g *generator) addDeadTrees(r *prng.Rand) {
	if !r.Bool(deadTreesPermille) {
		return
	}
	if r.Bool(500) {
		g.plan.setKnob("workflows_max_bytes", pick(r, 2<<10, 8<<10, 32<<10))
	}
	for range 2 {
		g.addClient(r, early(r), "workflow_worker", num("fail", pick(r, 400, 800)), num("fail_step", pick(r, 0, 100, 200)))
	}
	for range 2 + r.Intn(3) {
		at, queue := g.anytime(r), num("queue", r.Intn(2))
		g.add(r, at, "workflows", queue, num("n", pick(r, 2, 4)), num("first", slices.Index(workflowSteps, "set")), num("depth", pick(r, 1, 2, 3)))
		for range 3 + r.Intn(5) {
			at += clock.Duration(r.Range(0, pick(r, 200, 1500)*millisecond))
			do := [...]string{"cancel_tree", "retry_tree", "redrive", "skip_failed"}[r.Weighted(4, 3, 1, 1)]
			g.add(r, min(at, g.plan.End-1), "change_workflows", queue, num("do", slices.Index(workflowChanges, do)))
		}
	}
}

// addBranches adds workflows that catch failures and race, an older worker, and
// an operator who signals and retries them.
func (g *generator) addBranches(r *prng.Rand) {
	if !r.Bool(branchesPermille) {
		return
	}
	g.addClient(r, early(r), "workflow_worker", num("odd", pick(r, 0, 100)), num("fail", pick(r, 200, 500)))
	g.addClient(r, early(r), "workflow_worker", num("older", 1))
	for range 2 + r.Intn(2) {
		at, queue := g.anytime(r), num("queue", r.Intn(2))
		g.add(r, at, "workflows", queue, num("n", pick(r, 2, 5)), num("children", 1), num("branches", 1))
		for range 4 + r.Intn(6) {
			at += clock.Duration(r.Range(0, pick(r, 200, 1500)*millisecond))
			do := [...]string{"signal", "from_step", "retry", "redrive"}[r.Weighted(4, 3, 2, 1)]
			g.add(r, min(at, g.plan.End-1), "change_workflows", queue, num("do", slices.Index(workflowChanges, do)), num("n", pick(r, 1, 3)))
		}
	}
}

// deploysPermille of the plans with workflows have workers that check replays.
const deploysPermille = 250

// addDeploys adds such workers to a complete plan, beside those that cannot
// check. It has randomness of its own.
func addDeploys(p *Plan) *Plan {
	r := prng.New(p.Seed).Fork("deploys")
	if !r.Bool(deploysPermille) || !slices.Contains(p.Shape(), "workflow_worker") {
		return p
	}
	g := generator{plan: p, rand: r, kinds: kinds, nextClient: p.firstFreeClient()}
	for range 2 {
		id := g.addClient(r, early(r), "workflow_worker", num("odd", pick(r, 0, 100)), num("fail", pick(r, 0, 200)), num("diverges", pick(r, 100, 500)))
		for range r.Intn(3) {
			g.add(r, g.anytime(r), "client_crash", num("client", id), forMillis(r, 10, 1000))
		}
	}
	for _, do := range [...]string{"proceed", "wake"} {
		g.add(r, g.peak(r), "change_workflows", num("queue", r.Intn(2)), num("do", slices.Index(workflowChanges, do)), num("n", 20), num("gap", 200*millisecond))
	}
	p.sort()
	return p
}
