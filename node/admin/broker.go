package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/node/cluster/membership"
	"github.com/mortarmq/mortarmq/node/cluster/relay"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

func brokerBody(b *inspect.BrokerInfo) api.Broker {
	body := api.Broker{
		NodeID: b.NodeID, UptimeS: int64(b.Uptime) / int64(time.Second), Connections: b.Connections, Version: b.Version,
		Serving: b.Serving && !b.Stopping, LeaderEpoch: b.LeaderEpoch, LastOp: api.Uint64(b.LastOp), FreeBytes: b.FreeBytes, LowSpace: b.LowSpace,
		Lineage: b.Lineage.ID.String(), RetiredLineages: b.Lineage.RetiredNames(),
	}
	body.Damaged = b.Damaged
	for _, use := range b.Limits {
		if use.IsHigh() {
			body.Warnings = append(body.Warnings, use.Warning())
		}
	}
	if len(b.Peers) > 0 { // a follower also counts as serving, because it directs clients to the leader
		body.Role, body.Peers = b.Role.String(), peerBodies(b.Peers)
		body.Serving = b.Role >= inspect.RoleFollower && b.Quorum != inspect.QuorumReadOnly && !b.Stopping
	}
	switch {
	case b.Stopping:
		body.Level, body.Reason = "stopping", "stopping"
	case !b.Serving && b.Role == inspect.RoleUnknown:
		body.Level, body.Reason = "recovering", cmp.Or(b.Degraded, "recovering")
	case b.JournalStall:
		body.Level, body.Reason = "disk_full", inspect.TextJournalStalled
		body.Serving = false
	case b.Disk.State == inspect.DiskHung:
		body.Level, body.Reason = "disk_hung", b.Disk.Reason
		body.Serving = false
	case len(b.Peers) > 0 && b.Quorum == inspect.QuorumReadOnly:
		body.Level, body.Reason = "read_only", b.Degraded
	case b.Role == inspect.RoleLearner:
		body.Level, body.Reason = "learner", cmp.Or(b.Degraded, "this node has no complete copy yet")
	case b.CatchingUp:
		body.Level, body.Reason = "catching_up", cmp.Or(b.Degraded, "this node has not reached the leader's log since its start")
	case len(b.Damaged) > 0:
		body.Level, body.Reason = levelDamaged, damagedReason(b.Damaged)
	case b.LowSpace:
		body.Level, body.Reason = "low_space", "the free space is used up to the reserve: publishes are refused until space is freed"
	case b.Disk.State == inspect.DiskSlow:
		body.Level, body.Reason = "disk_slow", b.Disk.Reason
	case b.Quorum == inspect.QuorumSoft:
		body.Level, body.Reason = "soft", softReason(b)
	default:
		body.Level = "healthy"
	}
	return body
}

const (
	levelDamaged = "damaged"
	levelNoRelay = "no_relay"
)

// softReason explains the health level "soft", in which the cluster still has a
// quorum but is degraded. It names every voter that has a problem. The operator
// needs them all: a cluster of five can restart a node while one voter is down,
// but not while two are.
func softReason(b *inspect.BrokerInfo) string {
	reasons := []string{b.Degraded}
	for _, m := range b.Members {
		if m.Role == membership.Voter && m.Problem != "" && m.Problem != b.Degraded {
			reasons = append(reasons, m.Problem)
		}
	}
	return strings.Join(reasons, "; ")
}

func damagedReason(list []api.Damage) string {
	first, others := &list[0], ""
	if n := len(list) - 1; n > 0 {
		if others = "; 1 other partition is damaged too"; n > 1 {
			others = fmt.Sprintf("; %d other partitions are damaged too", n)
		}
	}
	return fmt.Sprintf("partition %d of %s is damaged and accepts no new messages (diagnostic id %s)%s; the rest is served",
		first.Partition, first.Topic, first.DiagnosticID, others)
}

func (h *handler) broker(w http.ResponseWriter, r *http.Request) {
	if a, ok := askOrReply(h, w, r, inspect.DescribeBroker{}); ok {
		body := brokerBody(&a)
		h.checkRelay(&body)
		body.HTTPAddr = h.options.HTTPAddr
		reply(w, http.StatusOK, brokerFor(r, body))
	}
}

// checkRelay sets body.Level to no_relay if this follower cannot forward
// requests to its leader. The node's own status does not show that failure,
// because forwarding runs outside its event loop.
func (h *handler) checkRelay(body *api.Broker) {
	rl := h.options.Relay
	if rl == nil || !body.Serving {
		return
	}
	if err := rl.Unreachable(); err != nil {
		body.Level, body.Reason, body.Serving = levelNoRelay, err.Error(), false
		return
	}
	// Running without peer TLS is the operator's choice, so the node still
	// counts as serving. A 503 would stop rolling updates of a cluster whose
	// clients find the leader by themselves.
	httpNeedsRelay := h.options.HTTPAddr != "" && rl.Leader() != rl.Self()
	if httpNeedsRelay && body.Level == "healthy" && rl.Hindrance() == relay.ErrNoPeerTLS {
		body.Level, body.Reason = levelNoRelay, "the HTTP port serves only while this node leads: "+relay.ErrNoPeerTLS.Error()
	}
}

func (h *handler) healthy(w http.ResponseWriter, r *http.Request) { h.health(w, r, false) }
func (h *handler) ready(w http.ResponseWriter, r *http.Request)   { h.health(w, r, true) }

// health replies with 200 if the node is healthy or, if readiness is set, ready
// for clients. The two differ in two cases. A node with a damaged partition is
// ready but not healthy: it serves all other partitions, and a restart would
// not repair the damage. A node that is still catching up is healthy but not
// ready: it needs no operator, but the cluster cannot spare another node.
func (h *handler) health(w http.ResponseWriter, r *http.Request, readiness bool) {
	a, ok := askOrReply(h, w, r, inspect.DescribeBroker{})
	if !ok {
		return
	}
	body, well := Readiness(&a)
	h.checkRelay(&body)
	if readiness {
		well = well && body.Serving
	} else {
		well = body.Serving && len(a.Damaged) == 0
	}
	status := http.StatusOK
	if !well {
		status = http.StatusServiceUnavailable
	}
	reply(w, status, brokerFor(r, body))
}

// Readiness returns the body of /readyz, and whether its status is 200.
func Readiness(b *inspect.BrokerInfo) (body api.Broker, ready bool) {
	body = brokerBody(b)
	return body, body.Serving && !b.CatchingUp
}

// live replies with 200 as long as the node's event loop runs, whatever state
// the node is in. A restart would not help a node that is recovering, or
// waiting for other nodes.
func (h *handler) live(w http.ResponseWriter, r *http.Request) {
	a, f := ask(r.Context(), h, inspect.DescribeBroker{})
	if f != nil && f.code != wire.CodeBackpressure { // BACKPRESSURE also shows that the node is alive
		f.reply(w)
		return
	}
	var body api.Broker // stays empty if the node rejected the query
	if f == nil {
		body = brokerBody(&a)
		h.checkRelay(&body)
	}
	reply(w, http.StatusOK, struct {
		Live   bool   `json:"live"`
		Level  string `json:"level,omitempty"`
		Reason string `json:"reason,omitempty"`
	}{true, body.Level, brokerFor(r, body).Reason})
}

func (h *handler) leader(w http.ResponseWriter, r *http.Request) {
	if a, ok := askOrReply(h, w, r, inspect.DescribeBroker{}); ok {
		reply(w, http.StatusOK, api.Leader{LeaderID: a.LeaderID, LeaderEpoch: a.LeaderEpoch, QuorumState: a.Quorum.String()})
	}
}

func peerBodies(peers []inspect.PeerInfo) (bodies []api.Peer) {
	for _, p := range peers {
		b := api.Peer{NodeID: p.ID, ClientAddr: p.ClientAddr, Role: p.Role.String(), Connected: p.Connected, Lagging: p.Lagging, LostSyncs: p.LostSyncs}
		if silence := p.Silence.Millis(); p.Met {
			b.LeaderEpoch, b.LastHeardMs = &p.Epoch, &silence
		}
		if flushed := api.Uint64(p.Flushed); p.HasProgress {
			b.FlushedOp, b.Lag = &flushed, &p.Lag
		}
		bodies = append(bodies, b)
	}
	return bodies
}

// leaderTransfer hands the leadership over to the node in the parameter "to",
// or to any follower if that parameter is missing.
func (h *handler) leaderTransfer(w http.ResponseWriter, r *http.Request) {
	q := operator.Transfer{}
	if to := r.URL.Query().Get("to"); to != "" {
		id, err := strconv.ParseUint(to, 10, 16)
		if err != nil || id == 0 {
			badRequest("to must be the id of a node, not %q", to).reply(w)
			return
		}
		q.Node = uint16(id)
	}
	a, ok := askOrReply(h, w, r, q)
	if !ok {
		return
	}
	reply(w, http.StatusOK, api.Leader{LeaderID: a.LeaderID, LeaderEpoch: a.LeaderEpoch, QuorumState: a.Quorum.String()})
}
