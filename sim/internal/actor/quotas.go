package actor

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// The uses of a quota at which something stops, in permille (tenants.md).
const (
	publishesStop = 1000
	childrenStop  = 1125
	jobsStop      = 1250
)

// quotas gives the queues of workflows their tenants, and remembers when any
// node has last seen a queue at each level.
type quotas struct {
	w         *Actors
	tenants   []access.User
	reachedAt map[quotaLevel]clock.Instant
}

type quotaLevel struct {
	queue    string
	permille int64
}

// set changes the quota of the tenant who has one of workflowQueues, or "all".
func (q *quotas) set(name string, bytes int64) {
	storage := access.Storage{MaxBytes: bytes, Topics: []string{name}}
	if name == "all" {
		storage.Topics = workflowQueues[:]
	}
	name = "tenant-" + name
	q.tenants = slices.DeleteFunc(q.tenants, func(u access.User) bool { return u.Name == name })
	q.tenants = append(q.tenants, access.User{Name: name, Storage: storage})
	q.w.writeUsers()
}

// lift lets all workflows finish. The tenants stay, so that their accounts are
// still checked while retention frees their files.
func (q *quotas) lift() {
	for i := range q.tenants {
		q.tenants[i].Storage.MaxBytes = 1 << 40
	}
	if len(q.tenants) > 0 {
		q.w.writeUsers()
	}
}

// NoteUse is called whenever a leader's account of a tenant may have grown.
func (w *Actors) NoteUse(tenant *access.User, used int64) {
	for _, permille := range [...]int64{publishesStop, childrenStop, jobsStop} {
		if used < tenant.Storage.MaxBytes*permille/1000 {
			return
		}
		for _, queue := range tenant.Storage.Topics {
			w.quotas.reachedAt[quotaLevel{queue, permille}] = w.Now
		}
	}
}

// reached reports whether a queue has been at a level since an instant.
func (q *quotas) reached(queue string, permille int64, since clock.Instant) bool {
	at, ok := q.reachedAt[quotaLevel{queue, permille}]
	return ok && at >= since
}

// JobsLackedRoom reports whether a quota has stopped the jobs of a group so
// lately that they need not have resumed. The manual allows a few seconds.
func (w *Actors) JobsLackedRoom(v machine.View, group op.GroupID) bool {
	return w.quotas.reached(queueOf(v, group), jobsStop, w.Now.Add(-3*clock.Second))
}

func queueOf(v machine.View, group op.GroupID) string {
	g, _ := v.Group(group)
	t, _ := v.Topic(g.Topic)
	return t.Name
}
