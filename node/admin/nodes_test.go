//go:build linux || darwin

package admin

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/inspect"
)

// Goal: the leader exports the lag of each standby, also an unknown one, and
// any other node only its own.
func TestStandbyMetrics(t *testing.T) {
	members := []membership.Status{
		{Node: membership.Node{ID: 1, Role: membership.Voter}},
		{Node: membership.Node{ID: 2, Role: membership.Standby}, HasLag: true, Lag: 1500 * clock.Millisecond},
		{Node: membership.Node{ID: 3, Role: membership.Standby}},
		{Node: membership.Node{ID: 4, Role: membership.Invited}},
	}
	for _, c := range []struct {
		id   uint16
		role inspect.Role
		want string
	}{
		{1, inspect.RoleLeader, `standby_lag_seconds{peer="2"} 1.5, standby_lag_seconds{peer="3"} +Inf, voter 1`},
		{1, inspect.RoleFollower, `voter 1`},
		{2, inspect.RoleStandby, `standby_lag_seconds{peer="2"} 1.5, voter 0`},
	} {
		info := inspect.BrokerInfo{NodeID: c.id, Role: c.role, Peers: make([]inspect.PeerInfo, 1), Members: members}
		server := httptest.NewServer(Handler(stub{inspect.Answer{Stats: &inspect.Stats{Broker: info}}}, Options{}))
		_, text := get(t, server, "", "/metrics")
		server.Close()
		var series []string
		for line := range strings.SplitSeq(text, "\n") {
			if strings.HasPrefix(line, "mortarmq_standby_") || strings.HasPrefix(line, "mortarmq_voter") {
				series = append(series, strings.TrimPrefix(line, "mortarmq_"))
			}
		}
		if got := strings.Join(series, ", "); got != c.want {
			t.Errorf("%v: %s, want %s", c.role, got, c.want)
		}
	}
}
