package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const threePeers = `"peers": [{"id": 1, "addr": "a:1", "client_addr": "a:2"}, {"id": 2, "addr": "b:1", "client_addr": "b:2"}, ` +
	`{"id": 7, "addr": "c:1", "client_addr": "c:2"}]`

// Goal: the keys of a cluster are checked against each other, and each mistake
// is named.
func TestCluster(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	secret := `"cluster_secret_file": "` + write("secret", "0123456789abcdef\n") + `"`
	short := `"cluster_secret_file": "` + write("short", "secret\n") + `"`
	for _, tc := range []struct{ file, refusal string }{
		{threePeers + `, ` + secret + `, "node_id": 7, "leader_priority": [7, 1]`, ""},
		{threePeers, "cluster_secret_file: a cluster needs one"},
		{threePeers + `, ` + short, "fewer than 16 characters"},
		{threePeers + `, ` + secret + `, "node_id": 3`, "peers: lacks this node, node_id 3"},
		{threePeers + `, ` + secret + `, "leader_priority": [3]`, ""},
		{threePeers + `, ` + secret + `, "listen_peer": "7189"`, "listen_peer: \"7189\" is not HOST:PORT"},
		{strings.Replace(threePeers, "7", "2", 1), "peers: each node needs an id of its own"},
		{`"peers": [{"id": 1, "addr": "a:1", "client_addr": "a:2"}, {"id": 2, "addr": "b:1", "client_addr": "b:2"}]`, "peers: has 2 nodes"},
		{`"peers": [{"id": 1, "adr": "a:1"}]`, "unknown field"},
		{`"peers": "a:1"`, "peers: must be a list"},
		{`"leader_priority": [1]`, "a single node has no peers"},
	} {
		c, err := Load([]string{"--config", write("config.json", "{"+tc.file+"}")}, os.Stderr)
		switch {
		case tc.refusal == "" && (err != nil || len(c.Peers) != 3 || string(c.ClusterSecret) != "0123456789abcdef"):
			t.Errorf("%s: %v", tc.file, err)
		case tc.refusal != "" && (err == nil || !strings.Contains(err.Error(), tc.refusal)):
			t.Errorf("%s: %v, want %s", tc.file, err, tc.refusal)
		}
	}
}

// Goal: a client_addr to which no client can be sent is named.
func TestClientAddrWarnings(t *testing.T) {
	for addr, want := range map[string]string{
		"c:2": "", "a:3": "", "0.0.0.0:2": "names no host", "[::]:2": "names no host", ":2": "names no host",
		"c:0": "has port 0", "A:2": "is that of node 1 too",
	} {
		c := Config{Peers: []Peer{{ID: 1, ClientAddr: "a:2"}, {ID: 2, ClientAddr: "b:2"}, {ID: 7, ClientAddr: addr}}}
		c.warnOfClientAddrs()
		got := c.warnings
		if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0], "of node 7 "+want)) {
			t.Errorf("%s: %q", addr, got)
		}
	}
}
