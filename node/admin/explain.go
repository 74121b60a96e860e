package admin

import (
	"net/http"
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/inspect"
)

func explanationBody(x *inspect.Explanation) Explanation {
	s := &x.Session
	b := Explanation{
		Group: shownGroup(x.Group), Topic: x.Topic, Partition: x.Partition, Holds: string(x.Holds), Why: x.Why, Sequence: Uint64(x.Sequence),
		Floor: Uint64(x.Cursor.Floor), LastSeq: Uint64(x.LastSeq), Lag: x.Cursor.Unsettled, Delayed: x.Backlog.Delayed, State: x.State,
		Owner: Uint64(x.Owner.Member), OwnershipEpoch: Uint64(x.Owner.Epoch), LastHeardMs: s.LastHeard.Millis(), Pulling: s.Pulling,
		Leases: s.Out, LeaseEndsMs: (s.LeaseEnds + clock.Millisecond - 1).Millis(), OldestDeliveryMs: s.OldestDelivery.Millis(),
		Waiting: s.Waiting, Dead: x.Cursor.Dead,
		CreditCount: s.LeftCount, CreditBytes: s.LeftBytes, WindowCount: s.WindowCount, WindowBytes: s.WindowBytes,
	}
	b.Ready = x.Counts.Ready
	b.Blocked = x.Counts.Blocked
	b.Receives = x.Receives
	b.Retrying = x.Counts.Retrying
	b.BlockedBy = Uint64(x.BlockedBy)
	b.BlockingJob = x.BlockingJob
	if x.Priorities != nil {
		b.Priorities = new(priorityBodies(x.Priorities))
	}
	if x.Group != "" {
		b.Kind = groupKind(x.Group, x.Shared)
	}
	if x.Shared {
		b.Leases = uint32(x.Counts.InFlight)
		b.Delayed = x.Counts.Delayed
	}
	if x.Damage != nil {
		b.Damage = damageBody(x.Damage).String()
	}
	if x.NextDue != 0 {
		b.NextDue = timeOf(uint64(x.NextDue))
	}
	return b
}

// explain has the parameters topic, partition, and group or queue. Without
// these two it explains all groups of the topic.
func (h *handler) explain(w http.ResponseWriter, r *http.Request) {
	v := r.URL.Query()
	part, err := strconv.ParseUint(v.Get("partition"), 10, 16)
	if err != nil || v.Get("topic") == "" {
		badRequest("topic and partition are required, and partition must be a number").reply(w)
		return
	}
	group, f := groupParam(v)
	if f != nil {
		f.reply(w)
		return
	}
	a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryExplain, Topic: v.Get("topic"), Partition: uint16(part), Group: group})
	if !ok {
		return
	}
	list := List[Explanation]{Items: []Explanation{}}
	for i := range a.Explained {
		x := &a.Explained[i]
		if x.Key != "" && h.mayRead(r, x.Topic) {
			x.Why += "; the key is " + strconv.Quote(x.Key)
		}
		if h.isStranger(r) {
			x.BlockingJob = ""
		}
		list.Items = append(list.Items, explanationBody(x))
	}
	reply(w, http.StatusOK, list)
}
