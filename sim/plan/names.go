package plan

import (
	"slices"

	"github.com/mortarmq/mortarmq/sim/prng"
)

// namesPermille of the plans with queues have jobs with names.
const namesPermille = 300

// nameArgs say which names the jobs of a producer have.
var nameArgs = []Param{
	{Name: "names", Unit: Count, Max: 1_000_000, What: "how many names they have; 0: none has a name"},
	permille("replace", "jobs with a name that replace its unstarted job"),
}

// addNames gives names to most producers, except to that of poison. They share
// the names, so that one name meets several keys, priorities and partitions.
func (g *queueGenerator) addNames(r *prng.Rand) {
	names := num("names", pick(r, 1, 3, 3, 10, 30))
	for i := range g.plan.Events {
		if e := &g.plan.Events[i]; e.Kind.Name == "jobs" && e.Int("queue") != poisonedQueueNumber && r.Bool(800) {
			e.Args = append(e.Args, names, num("replace", pick(r, 0, 300, 1000)))
			// Without a pause nearly all would meet their first job.
			if e.Int("gap") == 0 && r.Bool(700) {
				e.Args = slices.DeleteFunc(e.Args, func(a Arg) bool { return a.Name == "gap" })
				e.Args = append(e.Args, num("gap", pick(r, 20, 100)*millisecond))
			}
		}
	}
}
