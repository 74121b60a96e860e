package config

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Goal: each service of the example for docker compose has a configuration that
// loads, and that fits its name, its ports and its volume. The image has the Go
// of go.mod.
func TestComposeExample(t *testing.T) {
	read := func(name string) string {
		b, err := os.ReadFile("../../docs/cluster/docker/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	secret := write(t, "secret", strings.Repeat("0", 64))
	file := write(t, "node.json", strings.NewReplacer("/run/secrets/cluster", secret, "/run/secrets/digests", secret).Replace(read("node.json")))
	services := regexp.MustCompile(`(\w+):\n.*\n +command: --config /node.json (.*)\n +ports: (.*)\n +volumes: (.*)`).FindAllStringSubmatch(read("compose.yaml"), -1)
	if len(services) != clusterNodes {
		t.Fatalf("%d services", len(services))
	}
	port := func(listen string) string { return strings.TrimPrefix(listen, "0.0.0.0") }
	for i, s := range services {
		c, err := Load(append(strings.Fields(s[2]), "--config", file), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		p := c.Peers[i]
		ports := fmt.Sprintf(`["%s%s", "127.0.0.1:719%d%s"]`, p.ClientAddr, port(c.ListenClient), p.ID, port(c.ListenAdmin))
		if c.NodeID != p.ID || p.Addr != s[1]+port(c.ListenPeer) || s[3] != ports || s[4] != `["`+s[1]+":"+c.DataDir+`"]` {
			t.Errorf("%s\ndoes not fit node %d, %+v", s[0], c.NodeID, p)
		}
	}
	version := regexp.MustCompile(`\ngo (\d+\.\d+)`).FindStringSubmatch(read("../../../go.mod"))[1]
	if !strings.Contains(read("Dockerfile"), "FROM golang:"+version+" ") {
		t.Errorf("the Dockerfile does not have Go %s", version)
	}
}
