//go:build linux || darwin

package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Goal: a dead voter and another configuration are reported, and change no exit
// code. The last warning is only for a cluster without a spare voter.
func TestNodeWarnings(t *testing.T) {
	t.Parallel()
	const noSpare = "the next failure can stop"
	for _, test := range []struct{ nodes, command, want, not string }{
		{"vvv", "voters set 1,2,3", "2 of 3 voters healthy, " + noSpare, "node 2"},
		{"vvvvv", "voters set 1,2,3,4,5", "warning: node 3 is not connected", noSpare},
		{"vvdv", "voters set 1,2,4", "voters: 1,2,4", "warning"},
		{"vvv", "nodes list", "\thistory_ms\n", noSpare},
		{"vvv", "nodes list", "warning: node 2: it is 0", "same"},
	} {
		view := ledView(test.nodes)
		view.Items[1].ConfigDifferences = &[]api.ConfigDifference{{Key: "history_ms", Text: "it is 0"}}
		view.Items[2].Problem = "node 3 is not connected"
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(view) }))
		b := &broker{t: t, env: map[string]string{"MORTARMQ_ADMIN": server.Listener.Addr().String()}}
		out, code := b.run(test.command)
		server.Close()
		if code != exitOK || !strings.Contains(out, test.want) || strings.Contains(out, test.not) {
			t.Errorf("%+v: exit %d: %s", test, code, out)
		}
	}
}

// Goal: a list that comes only from a node's configuration has a warning.
func TestNodesListOfStartingNode(t *testing.T) {
	t.Parallel()
	views := []api.Nodes{{NodeID: 1}, {NodeID: 1, Revision: 1}, {NodeID: 1, LeaderID: 1}}
	server := httptest.NewServer(&membershipPort{views: views})
	defer server.Close()
	b := &broker{t: t, env: map[string]string{"MORTARMQ_ADMIN": server.Listener.Addr().String()}}
	for i, view := range views {
		out, code := b.run("nodes list")
		if code != exitOK || strings.Contains(out, "members may be missing") != (i == 0) {
			t.Errorf("%+v: exit %d: %s", view, code, out)
		}
	}
}
