package config

import (
	"io"
	"strings"
	"testing"
	"time"
)

// outcome loads a configuration, and returns the error, or else the warnings
// and what Print writes. variables has NAME=VALUE with spaces between.
func outcome(t *testing.T, hostName, variables string, args ...string) string {
	t.Helper()
	env := environment{variables: map[string]string{}, hostName: hostName}
	for _, entry := range strings.Fields(variables) {
		name, text, _ := strings.Cut(entry, "=")
		env.variables[name] = text
	}
	c, err := load(args, env, io.Discard)
	if err != nil {
		return "error: " + err.Error()
	}
	var b strings.Builder
	for _, w := range c.TakeWarnings(time.Now()) {
		b.WriteString("warning: " + w + "\n")
	}
	if err := c.Print(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func contains(t *testing.T, what, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(got, w) {
			t.Errorf("%s: no %q in\n%s", what, w, got)
		}
	}
}

// Goal: each key has a variable, which overrides the file and yields to a flag.
func TestVariables(t *testing.T) {
	for _, k := range keys {
		contains(t, k.name, outcome(t, "", variableName(k.name)+"="+k.fallback), k.name+"\t"+k.fallback+"\tenvironment\n")
	}
	file := write(t, "c.json", `{"node_id": 2, "log_level": "warn", "data_dir": "a", "max_topics": 9}`)
	got := outcome(t, "", "MORTARMQD_CONFIG="+file+" MORTARMQD_NODE_ID=3 MORTARMQD_LOG_LEVEL=ERROR MORTARMQD_DATA_DIR= MORTARMQ_MAX_TOPICS=1", "--node-id", "4")
	contains(t, "all sources", got, "node_id\t4\tflag\n", "log_level\terror\tenvironment\n", "data_dir\ta\tfile\n", "max_topics\t9\tfile\n")
}

// Goal: a wrong or misspelt variable is named, and one of a script's own does
// not stop the start.
func TestWrongVariables(t *testing.T) {
	for variables, want := range map[string]string{
		"MORTARMQD_NODE_ID=one":                    `error: node_id: "one" is not a whole number (MORTARMQD_NODE_ID)`,
		"MORTARMQD_DATA_DRI=x":                     `error: unknown variable "MORTARMQD_DATA_DRI": did you mean MORTARMQD_DATA_DIR?`,
		"mortarmqd_data_dir=x":                     `error: unknown variable "mortarmqd_data_dir": did you mean MORTARMQD_DATA_DIR?`,
		"MORTARMQD_DATADIR=x MORTARMQD_DATA_DIR=x": `warning: the variable "MORTARMQD_DATADIR" is no setting and is ignored: did you mean`,
		"MORTARMQD_OPTS=-x":                        `warning: the variable "MORTARMQD_OPTS" is no setting`,
		"MORTARMQD_PORT=7000":                      `warning: the variable "MORTARMQD_PORT" is no setting`,
		"MORTARMQD_LISTEN_WS=:80":                  "error: listen_ws: this version has no WebSocket gateway",
	} {
		contains(t, variables, outcome(t, "", variables), want)
	}
}

// Goal: what Kubernetes sets for the Services mortarmqd and mortarmqd-peers
// changes nothing, and causes no warning.
func TestServiceLinks(t *testing.T) {
	links := `@_SERVICE_HOST=10.0.0.1 @_SERVICE_PORT=7188 @_SERVICE_PORT_CLIENT=7188 @_PORT=tcp://10.0.0.1:7188
		@_PORT_7188_TCP=tcp://10.0.0.1:7188 @_PORT_7188_TCP_PROTO=tcp @_PORT_7188_TCP_PORT=7188 @_PORT_7188_TCP_ADDR=10.0.0.1 `
	got := outcome(t, "", strings.ReplaceAll(links, "@", "MORTARMQD")+strings.ReplaceAll(links, "@", "MORTARMQD_PEERS"))
	if got != outcome(t, "", "") {
		t.Error(got)
	}
}

// Goal: the short forms of the lists mean what the docs say.
func TestShortLists(t *testing.T) {
	common := "MORTARMQD_NODE_ID=1 MORTARMQD_CLUSTER_SECRET_FILE=" + write(t, "secret", strings.Repeat("s", secretMin))
	for peers, want := range map[string]string{
		"a, b, c,":                  `{"id":2,"addr":"b:7189","client_addr":"b:9"}`,
		"a,b:1,c":                   `{"id":2,"addr":"b:1","client_addr":"b:9"}`,
		"a,7=b:1/x:2,c":             `{"id":7,"addr":"b:1","client_addr":"x:2"}`,
		"[::1]:1,::2,[::3]/[::4]:2": `"[::1]:9"},{"id":2,"addr":"[::2]:7189","client_addr":"[::2]:9"},{"id":3,"addr":"[::3]:7189","client_addr":"[::4]:2"}`,
		strings.ReplaceAll(strings.TrimPrefix(threePeers, `"peers":`), "},", "},\n"): `"b:2"}, {"id": 7`,
		"a,b":           "error: peers: has 2 nodes",
		"a,x=b,c":       `error: peers: "x=b" is not HOST`,
		"a,b:1:2,c":     `error: peers: "b:1:2" is not HOST`,
		"a,tcp://b:1,c": `error: peers: "tcp://b:1" is not HOST`,
		"a,b:http,c":    "the port must be a number",
		`[{"id": 1`:     "error: peers: unexpected EOF",
	} {
		contains(t, peers, outcome(t, "", common, "--listen-client", "127.0.0.1:9", "--peers", peers), want)
	}
	contains(t, "priority", outcome(t, "", common+" MORTARMQD_PEERS=a,b,c MORTARMQD_LEADER_PRIORITY=3,1"), "leader_priority\t[3,1]\tenvironment\n")
	contains(t, "priority", outcome(t, "", common+" MORTARMQD_PEERS=a,b,c MORTARMQD_LEADER_PRIORITY=c"), `error: leader_priority: "c" is no node id`)
}

// Goal: the node's id follows from the host name only where that is certain.
func TestNodeIDFromHostName(t *testing.T) {
	secret := " MORTARMQD_CLUSTER_SECRET_FILE=" + write(t, "secret", strings.Repeat("s", secretMin))
	const pod, refused = " KUBERNETES_SERVICE_HOST=10.0.0.1", "error: node_id: the host name"
	const addresses = "MORTARMQD_PEERS=10.0.0.1,10.0.0.2,9=10.0.0.3"
	file := "MORTARMQD_CONFIG=" + write(t, "c.json", "{"+threePeers+"}")
	for _, tc := range []struct{ host, variables, want string }{
		{"mq-1", "MORTARMQD_PEERS=mq-0.mq.svc,mq-1.mq.svc,mq-10.mq.svc", "node_id\t2\thostname"},
		{"MQ-1.example.com", "MORTARMQD_PEERS=mq-1,mq-2,mq-3" + pod, "node_id\t1\thostname"},
		{"mq-2", addresses + pod, "node_id\t9\thostname"},
		{"mq-2", addresses, refused},
		{"mq-3", addresses + pod, refused},
		{"mq", "MORTARMQD_PEERS=mq.east,mq.west,other", refused},
		{"", "MORTARMQD_PEERS=a,b,c", refused},
		{"b", "MORTARMQD_PEERS=a,b,c MORTARMQD_NODE_ID=3", "node_id\t3\tenvironment"},
		{"c", file, "node_id\t7\thostname"},
		{"mq-1", file + pod, "node_id\t1\tdefault"},
		{"mq-2", file, "node_id\t1\tdefault"},
		{"mq-2", pod, "node_id\t1\tdefault"},
	} {
		contains(t, tc.host+" "+tc.variables, outcome(t, tc.host, tc.variables+secret), tc.want)
	}
}

// Goal: allow_anonymous opens the client port with a warning, and never
// switches tokens off.
func TestAllowAnonymous(t *testing.T) {
	const open = "MORTARMQD_LISTEN_CLIENT=0.0.0.0:7188"
	contains(t, "without", outcome(t, "", open), "error: listen_client", "allow_anonymous")
	contains(t, "flag", outcome(t, "", open, "--allow-anonymous"), "warning: allow_anonymous: NO AUTHENTICATION")
	contains(t, "variable", outcome(t, "", open+" MORTARMQD_ALLOW_ANONYMOUS=true"), "warning: allow_anonymous: NO AUTHENTICATION")
	contains(t, "value apart", outcome(t, "", open, "--allow-anonymous", "false"), "error: ", "--allow-anonymous=VALUE")
	tokens := write(t, "tokens", strings.Repeat("0a", 32))
	contains(t, "tokens", outcome(t, "", open, "--allow-anonymous", "--token-digest-file", tokens), "warning: allow_anonymous: has no effect")
}

// Goal: local nodes have ports and directories of their own, and each one's
// configuration loads.
func TestLocalNodes(t *testing.T) {
	t.Chdir(t.TempDir())
	c, err := load([]string{"--local-cluster"}, environment{}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := c.LocalNodes(write(t, "secret", strings.Repeat("s", secretMin)))
	if err != nil {
		t.Fatal(err)
	}
	taken := map[string]bool{}
	for _, n := range nodes {
		for i, flag := range n.Flags {
			if !strings.HasPrefix(flag, "--listen-") {
				continue
			}
			if taken[n.Flags[i+1]] {
				t.Errorf("node %d: %s %s is taken", n.ID, flag, n.Flags[i+1])
			}
			taken[n.Flags[i+1]] = true
		}
	}
	contains(t, "node 3", outcome(t, "", "", append([]string{"--local-cluster"}, nodes[2].Flags...)...),
		"node_id\t3", "listen_client\t127.0.0.1:7388", "listen_peer\t127.0.0.1:7389", "listen_admin\t127.0.0.1:7390", "data_dir\tcluster-data/node3",
		`{"id":1,"addr":"127.0.0.1:7189","client_addr":"127.0.0.1:7188"}`)
	contains(t, "peers", outcome(t, "", "", "--local-cluster", "--peers", "a,b,c"), "error: --local-cluster makes a new cluster")
}

// Goal: what started before there were variables and an HTTP port still starts.
func TestReleasedSetUpsStart(t *testing.T) {
	for variables, want := range map[string]string{
		"MORTARMQD_USERS=/etc/users.json":       "peers\t",
		"MORTARMQD_LISTEN_ADMIN=127.0.0.1:7180": "listen_http\toff",
	} {
		if got := outcome(t, "", variables); !strings.Contains(got, want) {
			t.Errorf("%s: %s", variables, got)
		}
	}
}
