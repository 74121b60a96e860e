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
