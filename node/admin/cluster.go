package admin

import (
	"net/http"
	"strconv"

	"github.com/mortarmq/mortarmq/node/inspect"
)

func peerBodies(peers []inspect.PeerInfo) (bodies []Peer) {
	for _, p := range peers {
		b := Peer{NodeID: p.ID, ClientAddr: p.ClientAddr, Role: p.Role.String(), Connected: p.Connected, Lagging: p.Lagging, LostSyncs: p.LostSyncs}
		if silence := p.Silence.Millis(); p.Met {
			b.LeaderEpoch, b.LastHeardMs = &p.Epoch, &silence
		}
		if flushed := Uint64(p.Flushed); p.HasProgress {
			b.FlushedOp, b.Lag = &flushed, &p.Lag
		}
		bodies = append(bodies, b)
	}
	return bodies
}

// leaderTransfer has the parameter to: the node that is to lead. Without it any
// follower may.
func (h *handler) leaderTransfer(w http.ResponseWriter, r *http.Request) {
	q := inspect.Query{Kind: inspect.QueryTransfer}
	if to := r.URL.Query().Get("to"); to != "" {
		id, err := strconv.ParseUint(to, 10, 16)
		if err != nil || id == 0 {
			badRequest("to must be the id of a node, not %q", to).reply(w)
			return
		}
		q.Node = uint16(id)
	}
	a, f := h.query(r.Context(), q, changeTimeout)
	if f != nil {
		f.reply(w)
		return
	}
	reply(w, http.StatusOK, Leader{LeaderID: a.Broker.LeaderID, LeaderEpoch: a.Broker.LeaderEpoch, QuorumState: a.Broker.Quorum.String()})
}

// The metrics of a cluster of three.
var (
	leaderID       = gauge("leader_id", "Id of the node that leads, or 0 if none is known.")
	clusterCodes   = counter("cluster_reports_total", "How often this node has reported a code about its cluster.", "code")
	relayedClients = gauge("relayed_connections", "Client connections that this node relays to the leader.")
	relaysFailed   = counter("relays_failed_total", "Connections and admin requests that this node was asked to relay, and could not.")
	peerRole       = gauge("peer_role", "0 unknown, 1 learner, 2 follower, 3 leader.", "peer")
	peerConnected  = gauge("peer_connected", "1 while this node has a link to the node.", "peer")
	peerEpoch      = gauge("peer_leader_epoch", "Leader epoch that the node named last.", "peer")
	peerSilence    = gauge("peer_last_heard_seconds", "Seconds since the node's last message. Followers hear each other in elections only.", "peer")
	peerFlushed    = gauge("peer_flushed_op", "Last journal entry that the node is known to have synced.", "peer")
	peerLag        = gauge("peer_lag_entries", "Journal entries of the leader that the node has not synced.", "peer")
	peerLagging    = gauge("peer_lagging", "1 while the node is more than 10 s or 64 MiB behind (FOLLOWER_LAG).", "peer")
	peerLostSyncs  = counter("peer_lost_syncs_total", "How often the node came back with less than it had synced.", "peer")
)

func (c scrape) cluster(e emitter) {
	b := &c.s.Broker
	if len(b.Peers) > 0 {
		e.put(leaderID, float64(b.LeaderID))
	}
	if c.relay != nil {
		clients, failed := c.relay.Counts()
		e.put(relayedClients, float64(clients))
		e.put(relaysFailed, float64(failed))
	}
	for _, r := range b.Reports {
		e.put(clusterCodes, float64(r.Count), r.Code.String())
	}
	for _, p := range b.Peers {
		id := strconv.Itoa(int(p.ID))
		e.put(peerRole, float64(p.Role), id)
		e.flag(peerConnected, p.Connected, id)
		e.flag(peerLagging, p.Lagging, id)
		e.put(peerLostSyncs, float64(p.LostSyncs), id)
		if p.Met {
			e.put(peerEpoch, float64(p.Epoch), id)
			e.put(peerSilence, seconds(p.Silence), id)
		}
		if p.HasProgress {
			e.put(peerFlushed, float64(p.Flushed), id)
			e.put(peerLag, float64(p.Lag), id)
		}
	}
}
