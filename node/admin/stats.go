package admin

import (
	"net/http"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Stats is the body of /stats. Only what the filter asks for is set.
type Stats struct {
	Topics      []inspect.TopicStats `json:"topics,omitempty"`
	Groups      []GroupStats         `json:"groups,omitempty"`
	Broker      *api.Broker          `json:"broker,omitempty"`
	Connections *ConnectionStats     `json:"connections,omitempty"`
	Delivery    *DeliveryStats       `json:"delivery,omitempty"`
	Journal     *JournalStats        `json:"journal,omitempty"`
	Rejected    map[string]uint64    `json:"rejected,omitempty"`
}

// GroupStats is a group in /stats.
type GroupStats struct {
	Group       string  `json:"group"`
	Topic       string  `json:"topic"`
	State       string  `json:"state"`
	Members     int     `json:"members"`
	Start       int64   `json:"start"`
	Lag         uint64  `json:"lag"`
	Delayed     uint64  `json:"delayed"` // the part of Lag that is not due yet
	InFlight    uint64  `json:"in_flight"`
	Dead        uint64  `json:"dead"`
	Delivered   uint64  `json:"delivered"`
	Dropped     uint64  `json:"dropped"`
	DLQ         uint64  `json:"dlq"`
	Quarantined uint64  `json:"quarantined"`
	Expired     uint64  `json:"expired"`
	Cancelled   uint64  `json:"cancelled"`
	TooLate     uint64  `json:"too_late,omitempty"`
	Retries     uint64  `json:"retries"`
	OldestMs    *uint64 `json:"oldest_unsettled_ms,omitempty"`
	// OldestDeliveryMs is how long a consumer has had the unsettled message
	// that was delivered first.
	OldestDeliveryMs int64   `json:"oldest_delivery_ms"`
	Kind             string  `json:"kind"`
	Ready            uint64  `json:"ready"`
	Blocked          uint64  `json:"blocked"`
	Receives         int     `json:"receives"`
	OldestReadyMs    *uint64 `json:"oldest_ready_ms,omitempty"` // only for a shared group
	// Items has one item per partition.
	Items []GroupPartitionStats `json:"items"`
}

// GroupPartitionStats is a partition of a group in /stats.
type GroupPartitionStats struct {
	Partition int    `json:"partition"`
	Lag       uint64 `json:"lag"`
}

// ConnectionStats is the section "connections" of /stats.
type ConnectionStats struct {
	Connections   int    `json:"connections"`
	Refused       uint64 `json:"refused"`
	Unanswered    int    `json:"unanswered"`
	Subscriptions int    `json:"subscriptions"`
	WaitingPulls  int    `json:"waiting_pulls"`
}

// DeliveryStats is the section "delivery" of /stats. The latencies are null if
// nothing was delivered in the last minute.
type DeliveryStats struct {
	Unsettled    int     `json:"handed_out"`
	Sent         uint64  `json:"sent"`
	Expired      uint64  `json:"leases_expired"`
	Silenced     uint64  `json:"members_silenced"`
	Unreadable   uint64  `json:"unreadable"`
	LatencyP50Ms *uint64 `json:"e2e_latency_p50_ms"`
	LatencyP90Ms *uint64 `json:"e2e_latency_p90_ms"`
	LatencyP99Ms *uint64 `json:"e2e_latency_p99_ms"`
}

// JournalStats is the section "journal" of /stats.
type JournalStats struct {
	LastOp          api.Uint64 `json:"last_op"`
	FlushedOp       api.Uint64 `json:"flushed_op"`
	PendingBytes    int        `json:"pending_bytes"`
	Full            bool       `json:"full"`
	Stalled         bool       `json:"stalled"`
	CheckpointOp    api.Uint64 `json:"checkpoint_op"`
	CheckpointAgeMs int64      `json:"checkpoint_age_ms"`
	Checkpointing   bool       `json:"checkpointing"`
	Partitions      int        `json:"partitions"`
	GroupsBytes     uint64     `json:"groups_bytes"`
	Producers       int        `json:"producers"`
	WindowBytes     uint64     `json:"producer_window_bytes"`
}

// stats serves /stats. It requires exactly one of the parameters topic, group,
// queue and section, because an unfiltered response would be too large.
func (h *handler) stats(w http.ResponseWriter, r *http.Request) {
	v := r.URL.Query()
	topic, section := v.Get("topic"), v.Get("section")
	group, f := groupParam(v)
	if f != nil {
		f.reply(w)
		return
	}
	filters := 0
	for _, f := range []string{topic, group, section} {
		if f != "" {
			filters++
		}
	}
	if filters != 1 {
		badRequest("exactly one filter is required: topic=NAME, group=NAME, queue=NAME, or section=broker, connections, delivery, journal or rejected").reply(w)
		return
	}
	a, ok := askOrReply(h, w, r, inspect.CollectStats{Topic: topic, Group: group, NoTopics: section != ""})
	if !ok {
		return
	}
	var body Stats
	if section == "" {
		body.Topics = a.Topics
		for i := range a.Groups {
			body.Groups = append(body.Groups, groupStatsBody(&a.Groups[i]))
		}
	} else if !body.section(section, &a) {
		badRequest("section must be broker, connections, delivery, journal or rejected, not %q", section).reply(w)
		return
	}
	reply(w, http.StatusOK, body)
}

func (b *Stats) section(name string, st *inspect.Stats) bool {
	s, j := &st.Sessions, &st.Journal
	switch name {
	case "broker":
		broker := brokerBody(&st.Broker)
		b.Broker = &broker
	case "connections":
		b.Connections = &ConnectionStats{s.Connections, s.Refused, s.Unanswered, s.Subscriptions, s.WaitingPulls}
	case "delivery":
		b.Delivery = &DeliveryStats{Unsettled: s.Deliveries, Sent: s.Messages, Expired: s.Expired, Silenced: s.Silenced, Unreadable: s.Unreadable}
		if st.LatencyCount > 0 {
			b.Delivery.LatencyP50Ms, b.Delivery.LatencyP90Ms, b.Delivery.LatencyP99Ms = &st.Latency[0], &st.Latency[1], &st.Latency[2]
		}
	case "journal":
		b.Journal = &JournalStats{
			LastOp: api.Uint64(j.LastOp), FlushedOp: api.Uint64(j.FlushedOp), PendingBytes: j.PendingBytes, Full: j.Full, Stalled: j.Stalled,
			CheckpointOp: api.Uint64(j.CheckpointOp), CheckpointAgeMs: int64(j.CheckpointAge / clock.Millisecond), Checkpointing: j.Checkpointing,
			Partitions: j.Partitions, GroupsBytes: s.GroupBytes, Producers: j.Producers, WindowBytes: j.WindowBytes,
		}
	case "rejected":
		b.Rejected = map[string]uint64{}
		for _, r := range st.Rejected {
			b.Rejected[r.Code.String()] = r.Count
		}
	default:
		return false
	}
	return true
}

func groupStatsBody(g *inspect.GroupStats) GroupStats {
	b := GroupStats{
		Group: inspect.ShownGroup(g.Name), Topic: g.Topic, State: g.State, Members: g.Members,
		Start: g.Start, Lag: g.Lag, Delayed: g.Delayed, InFlight: g.InFlight, Dead: g.Dead,
		Delivered: g.Delivered, Dropped: g.Dropped, DLQ: g.DLQ, Quarantined: g.Quarantined, Expired: g.Expired, Retries: g.Retries,
		Cancelled:        g.Cancelled,
		TooLate:          g.TooLate,
		OldestDeliveryMs: g.OldestDelivery.Millis(), Items: []GroupPartitionStats{},
		Kind: inspect.GroupKind(g.Name, g.Shared), Ready: g.Ready, Blocked: g.Blocked, Receives: g.Receives,
	}
	for p, lag := range g.Lags {
		b.Items = append(b.Items, GroupPartitionStats{p, lag})
	}
	if g.HasOldestReady {
		b.OldestReadyMs = &g.OldestReadyMillis
	}
	if g.HasOldest {
		b.OldestMs = &g.OldestMillis
	}
	return b
}
