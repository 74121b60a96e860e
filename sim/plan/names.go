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
	var queues []int64
	for i := range g.plan.Events {
		if e := &g.plan.Events[i]; e.Kind.Name == "jobs" && e.Int("queue") != poisonedQueueNumber && r.Bool(800) {
			e.Args = append(e.Args, names, num("replace", pick(r, 0, 300, 1000)))
			queues = append(queues, e.Int("queue"))
			// Without a pause nearly all would meet their first job.
			if e.Int("gap") == 0 && r.Bool(700) {
				e.Args = slices.DeleteFunc(e.Args, func(a Arg) bool { return a.Name == "gap" })
				e.Args = append(e.Args, num("gap", pick(r, 20, 100)*millisecond))
			}
		}
	}
	slices.Sort(queues)
	for _, queue := range slices.Compact(queues) {
		if r.Bool(600) {
			g.add(r, 0, "set_jobs", num("queue", queue), num("retry_keeps_name", pick(r, 0, 1, 1, 1)), num("replace_keeps_due", r.Intn(2)))
		}
	}
}
