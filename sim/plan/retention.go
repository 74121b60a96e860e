package plan

// retentionPermille of the plans have retention.
const retentionPermille = 200

// retention draws the knobs of retention. They belong together.
func (g *generator) retention() {
	r := g.rand.Fork("retention")
	if !r.Bool(retentionPermille) {
		return
	}
	for _, a := range [...]Arg{
		{"retention_settled", pick(r, 0, 1, 1)},
		{"retention_grace", pick(r, 0, 0, 2500*millisecond)},
		{"retention_age", pick(r, 0, 200*millisecond, 3*second)},
		{"retention_bytes", pick(r, 0, 0, 2<<10, 64<<10)},
		{"retention_force", pick(r, 0, 1)},
		{"dlq_retention", pick(r, 0, 500*millisecond, 4*second)},
		{"group_idle", pick(r, 0, 0, 0, 0, 2*second)},
	} {
		if a.Value != 0 {
			g.plan.Knobs = append(g.plan.Knobs, a)
		}
	}
}
