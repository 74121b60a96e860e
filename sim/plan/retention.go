package plan

import "github.com/mortarmq/mortarmq/sim/prng"

// retentionPermille of the plans have retention.
const retentionPermille = 200

// retention draws the knobs of retention. They belong together.
func (g *generator) retention() {
	r := g.rand.Fork("retention")
	if !r.Bool(retentionPermille) {
		return
	}
	for _, a := range retentionValues(r) {
		if a.Value != 0 {
			g.plan.Knobs = append(g.plan.Knobs, a)
		}
	}
}

// lateDLQGroup starts a group on a dead-letter topic from which retention has
// removed records, in some plans that remove nothing else.
func (g *generator) lateDLQGroup() {
	r := g.rand.Fork("late twin group")
	if !r.Bool(50) {
		return
	}
	g.add(r, early(r), "set", num("topic", 0), num("dlq_retention", 500*millisecond))
	g.startConsumer(r, g.anytime(r), num("topic", 0), num("group", 1), num("twin", 1))
}

// retentionSets changes the retention of topics and groups in some plans, with
// or without the knobs.
func (g *generator) retentionSets() {
	r := g.rand.Fork("retention sets")
	if !r.Bool(120) {
		return
	}
	for range 3 + r.Intn(8) {
		group := r.Intn(groups)
		args := []Arg{num("topic", g.topicOf(group)), num("off", r.Intn(2))}
		if r.Bool(150) {
			args = append(args, num("group", group), num("group_idle", pick(r, 0, 2*second, 2*second)))
		} else {
			for _, a := range retentionValues(r) {
				if r.Bool(600) {
					args = append(args, a)
				}
			}
		}
		g.add(r, g.anytime(r), "set", args...)
	}
}

func retentionValues(r *prng.Rand) []Arg {
	return []Arg{
		{"retention_settled", pick(r, 0, 1, 1)},
		{"retention_grace", pick(r, 0, 0, 2500*millisecond)},
		{"retention_age", pick(r, 0, 200*millisecond, 3*second)},
		{"retention_bytes", pick(r, 0, 0, 2<<10, 64<<10)},
		{"retention_force", pick(r, 0, 1)},
		{"dlq_retention", pick(r, 0, 500*millisecond, 4*second)},
		{"group_idle", pick(r, 0, 0, 0, 0, 2*second)},
	}
}
