package sim

import (
	"testing"

	"github.com/mortarmq/mortarmq/sim/plan"
)

// BenchmarkSeeds runs the seeds from 1 on, one for each iteration. The metric
// "hash" covers all their effects: a change that only makes the simulator
// faster leaves it as it is.
func BenchmarkSeeds(b *testing.B) {
	b.Run("one", func(b *testing.B) { benchmarkSeeds(b, plan.Draw) })
	b.Run("three", func(b *testing.B) { benchmarkSeeds(b, plan.DrawCluster) })
	b.Run("dense", func(b *testing.B) { benchmarkSeeds(b, plan.DrawDense) })
}

func benchmarkSeeds(b *testing.B, draw func(uint64) *plan.Plan) {
	b.ReportAllocs()
	var seeds, events, virtual, hash uint64
	for b.Loop() {
		seeds++
		r := Run(draw(seeds), Options{})
		events, virtual, hash = events+r.Events, virtual+uint64(r.Virtual), hash^r.Hash[0]
	}
	b.ReportMetric(float64(events/seeds), "events/op")
	b.ReportMetric(float64(virtual)/float64(b.Elapsed()), "simulated-s/s")
	b.ReportMetric(float64(hash%1e6), "hash")
}
